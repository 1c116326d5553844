"""The flags of `funker deploy`."""

from __future__ import annotations

import subprocess

import pytest

from funker.cli import selection
from funker.deploy.pipeline import build_spec
from funker.spec import FunctionConfig


def test_a_mistake_in_any_flag_of_deploy_is_found_before_anything_is_built(run_cli, tmp_path):
    (tmp_path / "handler.py").write_text("def handle(): ...")
    for flag, value in {
        "--limit-memory": "much",
        "--mount": "type=tmpfs",
        "--secret": "target=x",
        "--network": "alias=a",
        "--constraint": "node.role",
        "--label": "=x",
        "--env-file": "missing.env",
        "--timeout": "soon",
        "--replicas": "-1",
    }.items():
        code, _, err = run_cli("deploy", str(tmp_path), "f", flag, value, "--context", "none-such")
        assert (code, flag.removeprefix("--") in err) == (2, True), err


def test_a_deploy_refuses_a_schedule_whose_runs_can_only_fail(run_cli, fake_backend, tmp_path):
    (tmp_path / "handler.py").write_text("def handle(customer): ...")
    code, _, err = run_cli("deploy", str(tmp_path), "report", "--schedule", "@daily")
    assert (code, "report" in fake_backend.deployed()) == (2, False)
    assert "report needs customer, and a schedule calls it without arguments" in err
    (tmp_path / "handler.py").write_text("def handle(customer=None): ...")
    assert run_cli("deploy", str(tmp_path), "report", "--schedule", "@daily")[0] == 0


def test_deploy_accepts_the_flags_of_docker_service_create(
    run_cli, fake_backend, tmp_path, monkeypatch
):
    monkeypatch.setenv("INHERITED", "yes")
    (tmp_path / "env").write_text("A=file\nB=file\n")
    image = f"registry:5000/job@sha256:{'ab' * 32}"
    code, out, err = run_cli(
        *("deploy", "--image", image, "job", "--replicas", "3", "--timeout", "1m30s"),
        *("-e", "B=flag", "-e", "INHERITED", "--env-file", str(tmp_path / "env")),
        *("-l", "team=blue"),
        *("--secret", "db", "--secret", "source=key,target=tls.key,mode=0400"),
        *("--config", "source=app,target=/etc/app.toml"),
        *("--mount", "type=tmpfs,target=/scratch", "--network", "name=shop,alias=jobs"),
        *("--constraint", "node.labels.disk==ssd", "--limit-cpu", "0.5"),
        *("--limit-memory", "64m", "--reserve-memory", "32m", "--limit-pids", "64"),
        *("--no-read-only", "--user", "0", "--cap-add", "net_raw"),
        *("--handler", "app:run", "--max-body", "1m"),
    )
    assert (code, out) == (0, "job\n")
    assert "job created: 3 replicas" in err
    spec = fake_backend.inspect("job")["settings"]
    assert spec["image"] == image
    assert spec["env"] == {"A": "file", "B": "flag", "INHERITED": "yes"}
    assert (spec["replicas"], spec["timeout"]) == (3, 90.0)
    assert [secret["target"] for secret in spec["secrets"]] == ["db", "tls.key"]
    assert spec["configs"][0]["source"] == "app"
    assert spec["mounts"][0]["target"] == "/scratch"
    assert spec["networks"][0]["aliases"] == ["jobs"]
    assert spec["constraints"] == ["node.labels.disk==ssd"]
    assert (spec["limit_cpu"], spec["limit_memory"], spec["reserve_memory"]) == (
        0.5,
        64 * 1024**2,
        32 * 1024**2,
    )
    assert spec["labels"]["team"] == "blue"
    assert (spec["handler"], spec["max_body"], spec["limit_pids"]) == ("app:run", 1024**2, 64)
    assert (spec["read_only"], spec["user"], spec["cap_add"]) == (False, "0", ["CAP_NET_RAW"])


@pytest.mark.parametrize(
    ("reference", "name"),
    [
        ("add", "add"),
        ("ghcr.io/me/add:1.2", "add"),
        ("10.0.0.1:5000/add", "add"),
        (f"ghcr.io/me/add:1@sha256:{'0' * 64}", "add"),
    ],
)
def test_the_function_name_defaults_to_the_image_s_basename(reference, name):
    assert selection.image_basename(reference) == name


def test_an_image_goes_to_the_controllers_registry_unless_it_is_in_one(fake_backend, monkeypatch):
    used_registries, prepare_existing = [], fake_backend.prepare_existing

    def record_call(*words, registry, **rest):
        used_registries.append(registry)
        return prepare_existing(*words, registry=registry, **rest)

    monkeypatch.setattr(fake_backend, "prepare_existing", record_call)
    monkeypatch.setattr(fake_backend, "registry", "reg:5000", raising=False)
    pushed = f"ghcr.io/me/job@sha256:{'ab' * 32}"
    for image, registries in ((pushed, [None]), ("job:1", [None, "reg:5000"])):
        build_spec(FunctionConfig(name="job", image=image), None, fake_backend)
        assert used_registries == registries
        used_registries.clear()
    build_spec(FunctionConfig(name="job", image="job:1", registry=""), None, fake_backend)
    assert used_registries == [None], "an empty one means none"


def test_a_repository_that_git_distrusts_is_reported(
    run_cli, fake_backend, write_function, monkeypatch
) -> None:
    source = write_function("def handle(): pass")
    subprocess.run(["git", "init", "-q", source], check=True)
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    code, _, err = run_cli("deploy", str(source))
    assert (code, fake_backend.versions("function")[0].about.commit) == (0, "")
    assert f"run `git config --global --add safe.directory {source}`" in err


@pytest.fixture
def with_dockerfile(write_function, monkeypatch):
    monkeypatch.chdir(write_function("", files={"Dockerfile": "FROM scratch", "tok.txt": "s3cret"}))


def test_a_forgotten_build_secret_doesn_t_put_its_file_into_the_image(
    run_cli, fake_backend, with_dockerfile
):
    assert run_cli("deploy", ".", "--build-secret", "id=tok,src=tok.txt")[0] == 0
    before = fake_backend.deployed()
    code, _, err = run_cli("deploy", ".", "--reset")
    assert (code, "tok.txt was a build secret of the last deploy" in err) == (2, True)
    assert fake_backend.deployed() == before
    assert run_cli("deploy", ".")[0] == 0


def test_a_deploy_refuses_to_build_without_a_kept_argument(
    run_cli, fake_backend, with_dockerfile, monkeypatch
):
    monkeypatch.setenv("MOTTO", "Ship it")
    assert run_cli("deploy", ".", "--build-arg", "MOTTO")[0] == 0
    monkeypatch.delenv("MOTTO")
    code, _, err = run_cli("deploy", ".")
    assert (code, "`--unset build-arg=MOTTO`" in err) == (2, True)
    assert run_cli("deploy", ".", "--build-arg", "MOTTO=other")[0] == 0


def test_traefik_labels_that_bypass_the_gateway_are_refused(run_cli, fake_backend, tmp_path):
    (tmp_path / "handler.py").write_text("def handle(): ...")
    deploy = ("deploy", str(tmp_path), "wiki", "--label")
    code, _, err = run_cli(*deploy, "traefik.enable=true")
    assert (code, "these requests need no token" in err) == (2, True)
    assert "wiki" not in fake_backend.deployed()
    assert run_cli(*deploy, "traefik.enable=false")[0] == 0
