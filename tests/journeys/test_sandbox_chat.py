"""A data-analysis chat with the sandbox and all its packages, through the official MCP client."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
import struct
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.journeys.conftest import Platform
from tests.journeys.sandbox import EXAMPLE, Sandbox, send

HERE = Path(__file__).parent
REGIONS = ("Köln", "Oslo", "Porto", "Zürich")
PNG = b"\x89PNG"
READ_SPREADSHEET = """
import json, sys, openpyxl
print(json.dumps([*openpyxl.load_workbook(sys.argv[1])["Totals"].values]))
"""
#: Code, and the pictures that it results in.
PLOTS = {
    "plt.plot([1, 2]); plt.title('a')": ["plot1.png"],
    "plt.figure(5); plt.plot([1, 2])": ["plot5.png"],
    "plt.plot([1]); plt.show(); plt.bar('a', 1); plt.show()": ["plot1.png", "plot2.png"],
    "plt.plot([1]); plt.show(); plt.close(); plt.plot([2])": ["plot1.png", "plot2.png"],
    "f, ax = plt.subplots(); f.show(); plt.close(f)": ["plot1.png"],
    "import matplotlib; matplotlib.use('Agg'); plt.plot([1]); plt.show(); plt.close()": [
        "plot1.png"
    ],
    "plt.plot([1]); plt.show(); 1 / 0": ["plot1.png"],
    "plt.plot([1]); raise SystemExit": ["plot1.png"],
    "import os; os.mkdir('a'); os.chdir('a'); plt.plot([1])": ["plot1.png"],
    "plt.plot([1]); plt.savefig('chart.png'); plt.close()": ["chart.png"],
    "plt.plot([1]); plt.savefig('chart.png')": ["chart.png"],
    "plt.plot([1]); plt.savefig('chart', bbox_inches='tight'); plt.show()": ["chart.png"],
    "plt.plot([1]); plt.savefig('chart.png'); plt.title('a')": ["chart.png", "plot1.png"],
    "import io; plt.plot([1]); plt.savefig(io.BytesIO())": ["plot1.png"],
    "f = plt.Figure(); f.subplots().plot([1]); f": ["plot1.png"],
    "f, ax = plt.subplots(); plt.show(); f": ["plot1.png"],
    "f, ax = plt.subplots(); display(f)": ["plot1.png"],
    "from PIL import Image; Image.new('RGB', (9, 9))": ["image1.png"],
    "import pandas; pandas.Series([1, 2, 4]).plot.kde()": ["plot1.png"],
}


class Chat:
    """One MCP connection. It records how much text the model has read."""

    def __init__(self, client: subprocess.Popen[str]) -> None:
        self._client = client
        (self.tool,) = json.loads(client.stdout.readline())["tools"]
        self.characters_read = 0
        self.pictures: list[bytes] = []

    def call(self, code: str, session: str) -> dict:
        print(json.dumps({"code": code, "session": session}), file=self._client.stdin, flush=True)
        result = json.loads(self._client.stdout.readline())
        texts = [part["text"] for part in result["content"] if part["type"] == "text"]
        self.characters_read += sum(map(len, texts))
        images = [part["data"] for part in result["content"] if part["type"] == "image"]
        self.pictures += map(base64.b64decode, images)
        fields = json.loads(texts[0])
        assert result["isError"] == ("error" in fields), result
        return fields


@pytest.fixture(scope="module")
def sandbox(platform: Platform) -> Iterator[Sandbox]:
    with Sandbox(platform, "sandbox", with_sessions=True, with_packages=True) as deployed:
        yield deployed


@pytest.fixture(scope="module")
def client_environment(tmp_path_factory) -> dict[str, str]:
    """The variables with which Python finds the official client, and the sandbox's openpyxl."""
    target = tmp_path_factory.mktemp("client")
    pinned = ("-r", HERE / "mcp_clients/mcp-2.txt", "-c", EXAMPLE / "requirements.txt", "openpyxl")
    install = ("pip", "install", "--quiet", "--target", target, *pinned)
    subprocess.run([sys.executable, "-m", "uv", *install], check=True)
    return {**os.environ, "PYTHONPATH": str(target)}


@contextlib.contextmanager
def connect(sandbox: Sandbox, environment: dict[str, str]) -> Iterator[Chat]:
    settings = json.dumps({"url": f"{sandbox.platform.url}/mcp", "token": sandbox.token})
    command = [sys.executable, "-P", HERE / "sandbox_chat_client.py", settings]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=environment, encoding="utf-8", **pipes) as client:
        yield Chat(client)


def sales() -> tuple[bytes, int, Counter[str]]:
    """Return a CSV file of 5 MB, its number of rows, and the total of each region."""
    rows = [(n, f"2027-{n % 12 + 1:02}-15", REGIONS[n % 7 % 4], n % 997) for n in range(190_000)]
    totals: Counter[str] = Counter()
    for _, _, region, amount in rows:
        totals[region] += amount
    lines = ["order,date,region,amount", *(",".join(map(str, row)) for row in rows)]
    return "\n".join(lines).encode(), len(rows), totals


def test_a_chat_turns_a_csv_file_into_two_charts_and_a_spreadsheet(
    sandbox, client_environment, tmp_path
):
    csv, row_count, totals = sales()
    assert len(csv) >= 5_000_000
    with (
        connect(sandbox, client_environment) as chat,
        connect(sandbox, client_environment) as other,
    ):
        assert chat.tool["inputSchema"]["required"] == ["code"]
        assert [*chat.tool["inputSchema"]["properties"]] == ["code", "files", "session"]
        started = chat.call("", "new")
        session = started["session"]
        assert send("PUT", started["upload_url"] + "sales.csv", csv).status == 201

        loaded = chat.call(
            "import pandas as pd\nsales = pd.read_csv('sales.csv', parse_dates=['date'])\n"
            "sales.to_pickle('sales.pkl')\nsales.shape",
            session,
        )
        assert loaded["value"] == f"({row_count}, 4)"

        plotted = chat.call(
            "import pandas as pd, matplotlib.pyplot as plt\nsales = pd.read_pickle('sales.pkl')\n"
            "sales.groupby('region').amount.sum().plot.bar(); plt.show()\n"
            "sales.resample('MS', on='date').amount.sum().plot(); plt.show()",
            session,
        )
        assert [picture[:4] for picture in chat.pictures] == [PNG, PNG], plotted
        assert chat.pictures[0] != chat.pictures[1]
        assert [send("GET", url).body for url in plotted["downloads"].values()] == chat.pictures

        exported = chat.call(
            "import pandas as pd\ntotals = pd.read_pickle('sales.pkl').groupby('region').amount\n"
            "totals.sum().to_excel('report.xlsx', sheet_name='Totals')",
            session,
        )
        assert "error" not in exported
        report = tmp_path / "report.xlsx"
        report.write_bytes(send("GET", exported["downloads"]["report.xlsx"]).body)
        command = [sys.executable, "-c", READ_SPREADSHEET, report]
        rows = json.loads(subprocess.check_output(command, env=client_environment))
        assert rows == [["region", "amount"], *map(list, sorted(totals.items()))]
        assert chat.characters_read < 5000

        stranger = other.call("import os\nos.listdir()", "new")
        assert (stranger["value"], stranger["session_files"]) == ("[]", [])
        for name in ("sales.csv", "plot1.png", "report.xlsx"):
            assert send("GET", stranger["upload_url"] + name).status == 404
            stored = sandbox.directory_of(session) / "files" / name
            denied = other.call(f"open({str(stored)!r})", stranger["session"])
            assert "PermissionError" in denied["error"]


def test_the_tool_description_lists_the_installed_packages(sandbox, client_environment):
    with connect(sandbox, client_environment) as chat:
        listed = re.search(r"Installed: the standard library, (.+)\.", chat.tool["description"])
    packages = re.split(r", | and ", listed[1])
    assert {*packages} >= {"pandas", "matplotlib", "openpyxl"}
    assert sandbox.run(f"import {', '.join(packages)}") == {"output": ""}
    error = sandbox.run("import seaborn")["error"]
    assert [package for package in packages if package not in error] == []


@pytest.mark.parametrize("code", PLOTS)
def test_plots_come_back_as_pictures(sandbox, code):
    files = sandbox.run(f"import matplotlib.pyplot as plt\n{code}")["files"]
    assert [*files] == PLOTS[code]
    assert all(url.startswith("data:image/png;base64,iVBOR") for url in files.values())


def test_a_chart_includes_long_labels_in_any_script_and_a_legend_beside_it(sandbox):
    result = sandbox.run(
        "import matplotlib.pyplot as plt\nplt.figure(figsize=(4, 3))\n"
        "plt.barh(['Office furniture and lighting 销售 うりあげ 매출'], [3], label='revenue')\n"
        "plt.legend(loc='upper left', bbox_to_anchor=(1.05, 1)); plt.show()"
    )
    assert result["output"] == ""  # a missing glyph gives a warning
    png = base64.b64decode(result["files"]["plot1.png"].partition(",")[2])
    width, height = struct.unpack(">II", png[16:24])
    assert width > 2 * height


def test_a_wide_table_shows_all_its_columns(sandbox):
    result = sandbox.run(
        "import pandas\n"
        "table = pandas.DataFrame({f'long_column_{n}': [1, 2, 4] for n in range(20)})\n"
        "print(table.to_markdown()); display(table)\n"
        "float(table.long_column_0.corr(table.long_column_1, method='spearman'))"
    )
    assert result["output"].splitlines()[-4].split() == [f"long_column_{n}" for n in range(20)]
    assert float(result["value"]) == pytest.approx(1)


def test_a_plot_doesnt_replace_one_of_an_earlier_run(sandbox):
    code = "import matplotlib.pyplot as plt\nplt.plot([1, 2])"
    session = sandbox.run(code, session="new")["session"]
    assert [*sandbox.run(code, session=session)["files"]] == ["plot2.png"]


def test_preloaded_packages_dont_reduce_the_memory_of_the_code(sandbox):
    assert "error" not in sandbox.run("len(bytes(1020 << 20))")
