"""Orders wait for approval while their function's code changes."""

from __future__ import annotations

import contextlib
import json
import re
from collections import Counter

import pytest

from tests.backend_cases import on_both_backends
from tests.journeys.test_steps import call_jobs_api, result, until_job
from tests.ports import free_port
from tests.waiting import until

#: The handlers take the items of PLAN in turn. Each step is appended to the file LEDGER, if set.
PYTHON = """
import os, time
import funker

def note(name):
    if path := os.environ.get("LEDGER"):
        with open(path, "a") as file:
            print(name, file=file)
    return name

def handle(order=0):
    done = []
    try:
        for item in "PLAN".split():
            if item.startswith("wait:"):
                funker.wait_for(item[5:], within="1d")
            elif item.startswith("children:"):
                later = funker.function("part").later(delay="1d")
                funker.start_children("part", later, [{"letter": each} for each in item[9:]])
            elif item.startswith("sleep:"):
                funker.sleep("1d", name=item[6:].replace("_", " "))
            elif item.startswith("run:"):
                try:
                    eval(item[4:])
                except funker.FunkerError:
                    note("caught")
            elif not item.startswith("patched:"):
                done.append(funker.step(item, note, item))
            elif funker.patched(item[8:]):
                done.append(funker.step(item[8:], note, item[8:]))
    finally:
        note("finally")
    return " ".join(done)
"""
JAVASCRIPT = """
import fs from 'node:fs'

const note = (name) => {
  if (process.env.LEDGER) fs.appendFileSync(process.env.LEDGER, `${name}\\n`)
  return name
}

async function follow({step, sleep, waitFor, startChild, startChildren, patched}) {
  const done = []
  for (const item of 'PLAN'.split(' ')) {
    const [kind, name] = item.split(':')
    if (kind === 'wait') await waitFor(name, {within: '1d'})
    else if (kind === 'children') await startChildren('part', 'part', [...name], {delay: '1d'})
    else if (kind === 'sleep') await sleep('1d', {name: name.replaceAll('_', ' ')})
    else if (kind === 'run') await eval(name).catch(() => note('caught'))
    else if (kind !== 'patched') done.push(await step(item, () => note(item)))
    else if (patched(name)) done.push(await step(name, () => note(name)))
  }
  return done.join(' ')
}

export default (_, CONTEXT) => follow(CONTEXT)
"""
WEB_APP = """
import http.server, os

class Form(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"a form")

    do_POST = do_GET

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Form).serve_forever()
"""
OLD = "reserve charge wait:approved ship"
ADDED = "reserve charge fraud wait:approved ship"
PATCHED = "reserve charge patched:fraud wait:approved ship"
LANGUAGES = ["py", "mjs"]


def write(platform, name, plan, *, context="context"):
    """Write a function's source, in the language that ends its name."""
    (source := platform.sources / name).mkdir(exist_ok=True)
    suffix = name.rpartition("-")[2]
    code = {"py": PYTHON, "mjs": JAVASCRIPT}[suffix].replace("CONTEXT", context)
    (source / f"handler.{suffix}").write_text(code.replace("PLAN", plan))
    return source


def deploy(platform, name, plan, *options, isolation="none", **source_options):
    source = write(platform, name, plan, **source_options)
    return platform.funker("deploy", "--reset", source, "--isolation", isolation, *options)


def waiting_order(platform, name, awaits="approved"):
    job = call_jobs_api(platform, do="submit", function=name, value={})["id"]
    until_job(platform, job, awaits=awaits)
    return job


def approve(platform, job):
    call_jobs_api(platform, do="answer", id=job, name="approved", value=True)


def succeeds_quietly(finished):
    assert finished.code == 0, finished
    assert "this version" not in finished.stderr, finished
    return finished


@pytest.mark.smoke
def test_a_new_step_breaks_waiting_jobs_unless_it_is_behind_a_patch(platform):
    name = "story-py"
    succeeds_quietly(deploy(platform, name, OLD))
    orders = [waiting_order(platform, name) for _ in range(2)]

    refused = deploy(platform, name, ADDED)
    assert refused.code != 0
    assert f"breaks 2 jobs of {name} that wait for 'approved'" in refused.stderr, refused
    assert "the step 'fraud' is new" in refused.stderr
    assert "funker.patched" in refused.stderr
    assert any(order in refused.stderr for order in orders)
    assert len(platform.funker.ok("versions", name, "--json").json) == 1

    succeeds_quietly(deploy(platform, name, PATCHED))
    orders.append(waiting_order(platform, name))
    for order in orders:
        approve(platform, order)
    old, new = "reserve charge ship", "reserve charge fraud ship"
    assert [result(platform, order) for order in orders] == [old, old, new]
    assert re.search(
        r"patched\(fraud\) .* false", platform.funker.ok("jobs", "steps", orders[0]).stdout
    )


@pytest.mark.parametrize(
    ("language", "isolation", "context"),
    [
        ("py", "process", ""),
        ("mjs", "container", "context"),  # `patched` has to load the journal itself
        ("mjs", "none", "patchedContext"),
    ],
)
def test_patches_apply_to_the_jobs_that_have_not_passed_them(
    local_platform, language, isolation, context
):
    name = f"patches-{isolation}-{language}"
    options = {"isolation": isolation, "context": context}
    succeeds_quietly(deploy(local_platform, name, "charge wait:approved ship", **options))
    old = waiting_order(local_platform, name)
    plan = "patched:first charge wait:approved patched:last ship"
    succeeds_quietly(deploy(local_platform, name, plan, **options))
    new = waiting_order(local_platform, name)
    for order in (old, new):
        approve(local_platform, order)
    assert result(local_platform, old) == "charge last ship"
    assert result(local_platform, new) == "first charge last ship"


#: Each change, and the start of the reason in its error. None if the job survives.
CHANGES = {
    "added": (ADDED, "the step 'fraud' is new, but the job has already begun 'approved'"),
    "renamed": (
        "reserve pay wait:approved ship",
        "the step 'pay' is new, but the job has already done 'charge'",
    ),
    "wait renamed": ("reserve charge wait:accepted ship", "the step 'accepted' is new"),
    "moved before the wait": ("reserve charge ship wait:approved", "the step 'ship' is new"),
    "step becomes a wait": (
        "reserve wait:charge wait:approved ship",
        "'charge' is a wait now, but the job has recorded a step",
    ),
    "removed": ("charge wait:approved ship", None),
    "reordered": ("charge reserve wait:approved ship", None),
    "added after the wait": ("reserve charge wait:approved fraud ship", None),
}


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_deploy_is_refused_exactly_if_the_waiting_job_would_fail(local_platform, language):
    name = f"table-{language}"
    succeeds_quietly(deploy(local_platform, name, OLD))
    orders = {change: waiting_order(local_platform, name) for change in CHANGES}
    for change, (plan, reason) in CHANGES.items():
        deployed = deploy(local_platform, name, plan)
        assert deployed.code == (1 if reason else 0)
        assert "replaying waiting jobs: 1 of 1 places" in deployed.stderr
        if reason:
            assert re.search(f"this version breaks .*: {reason}", deployed.stderr), deployed
            succeeds_quietly(deploy(local_platform, name, plan, "--no-replay-check"))
        else:
            succeeds_quietly(deployed)
        approve(local_platform, orders[change])
        state = call_jobs_api(local_platform, do="result", id=orders[change], wait=60)["state"]
        assert state == ("dead" if reason else "done"), change


#: By the plan that a job waits in: changes, and the reason why they break it, if they do.
FRAGILE_PLANS = {
    "children:abc wait:approved": {
        "children:acb wait:approved": "has started children for other values",
        "children:ab wait:approved": "has started children for other values",
        "children: wait:approved": "has started children for other values",
        "children:abc wait:approved ship": None,
    },
    "reserve charge sleep:": {
        "reserve sleep:": "the step 'sleep after reserve' is new",
        "reserve sleep:sleep_after_charge": None,
    },
}


@pytest.mark.parametrize("language", LANGUAGES)
@pytest.mark.parametrize("plan", FRAGILE_PLANS)
def test_batches_of_children_and_unnamed_sleeps_are_checked(local_platform, language, plan):
    name = f"fragile-{len(plan)}-{language}"
    local_platform.funker.ok("deploy", local_platform.write("def handle(*_, **__): pass", "part"))
    succeeds_quietly(deploy(local_platform, name, plan))
    job = call_jobs_api(local_platform, do="submit", function=name, value={})["id"]
    until_job(local_platform, job, state="waiting", attempt=2)
    for changed, reason in FRAGILE_PLANS[plan].items():
        checked = deploy(local_platform, name, changed, "--dry-run")
        if reason:
            assert re.search(f"this version breaks .*{reason}", checked.stderr), checked
        else:
            assert "1 of 1 places (1 of 1 jobs)" in checked.stderr, checked
            assert "this version" not in checked.stderr, checked
    removed = local_platform.funker.ok("rm", name, "-y")
    assert f"{name} has 1 unfinished job" in removed.stderr


SENDERS = {
    "py": [
        "funker.call('target')",
        "funker.submit('target')",
        "funker.publish('order.paid',{})",
        "funker.Job(funker.job_id()).signal('approved',True)",
    ],
    "mjs": ["fetch(process.env.FUNKER_URL+`/async-function/target`)"],
}


@pytest.mark.parametrize("language", LANGUAGES)
def test_the_replay_check_runs_no_step_and_sends_nothing(local_platform, language, tmp_path):
    name, ledger = f"quiet-{language}", tmp_path / "ledger"
    target = local_platform.write("def handle(*_, **__): pass", "target")
    local_platform.funker.ok("deploy", target, "--isolation", "none", "--subscribe", "order.*")
    succeeds_quietly(deploy(local_platform, name, OLD, "-e", f"LEDGER={ledger}"))
    order = waiting_order(local_platform, name)

    def observe():
        calls = [call_jobs_api(local_platform, do="calls", function="target", limit=9)["calls"]]
        jobs = [job["id"] for job in call_jobs_api(local_platform, do="ls", limit=1000)]
        status = call_jobs_api(local_platform, do="status", id=order)
        steps = call_jobs_api(local_platform, do="steps", id=order)
        return calls, jobs, status, steps, Counter(ledger.read_text().split())

    def dry_run(plan, *options):
        return deploy(local_platform, name, plan, "-e", f"LEDGER={ledger}", "--dry-run", *options)

    before = observe()
    for sender in SENDERS[language]:
        stderr = dry_run(f"reserve run:{sender} charge wait:approved").stderr
        # Python's effects are steps of their own, which the waiting job doesn't have.
        unverified = "is unverified for .* sends a request to .* outside of a step"
        assert re.search({"py": "this version breaks", "mjs": unverified}[language], stderr)
    child = {"py": "funker.start_child('child','target')", "mjs": "startChild(`child`,`target`)"}
    assert "the step 'child' is new" in dry_run(f"run:{child[language]} {OLD}").stderr
    assert "this version" not in dry_run(PATCHED).stderr
    assert observe() == before


@pytest.mark.parametrize(
    ("plan", "options", "reason"),
    [
        (f"run:1/0 {OLD}", (), "the handler has failed: ZeroDivisionError"),
        (f"run:time.sleep(99) {OLD}", ("--timeout", "1s"), "didn't reach the place in time"),
        (f"run:os._exit(1) {OLD}", (), "the handler's process has exited"),
        (PATCHED, ("--update-order", "stop-first"), "can't run beside the old one"),
        (PATCHED, ("--may-call", "other"), "`--may-call` doesn't include funker.jobs"),
        (
            PATCHED,
            ("--no-internet", "--isolation", "process"),
            "doesn't include funker.jobs",
        ),
        (PATCHED, ("--command", "cat", "--isolation", "process"), "only Python and JavaScript"),
    ],
)
def test_the_replay_check_names_what_it_cannot_verify(waiting, plan, options, reason):
    checked = deploy(waiting, "waiting-py", plan, "--dry-run", *options)
    assert re.search(f"warning: .*is unverified for .*{re.escape(reason)}", checked.stderr), checked


def test_a_handler_that_returns_instead_of_waiting_is_refused(waiting):
    refused = deploy(waiting, "waiting-py", "reserve charge")
    reason = "the handler returns instead of waiting for 'approved'"
    assert (refused.code, reason in refused.stderr) == (1, True), refused
    assert len(waiting.funker.ok("versions", "waiting-py", "--json").json) == 1


@pytest.fixture(scope="module")
def waiting(local_platform):
    succeeds_quietly(deploy(local_platform, "waiting-py", OLD))
    waiting_order(local_platform, "waiting-py")
    return local_platform


@on_both_backends
def test_the_replay_check_has_secrets_and_precedes_the_release_command(platform):
    name = "secret-py"
    succeeds_quietly(deploy(platform, name, OLD))
    waiting_order(platform, name)
    platform.funker.ok("secret", "create", "token", "-", stdin=b"x")
    read = "run:open(os.getenv('TOKEN_FILE','/run/secrets/token')).read()"
    options = ("--secret", "token", "--release-command", "false")
    refused = deploy(platform, name, f"{read} {ADDED}", *options)
    assert "the step 'fraud' is new" in refused.stderr, refused
    assert "release command" not in refused.stderr
    platform.funker.ok("rm", "-y", name)
    platform.funker.ok("secret", "rm", "-y", "token")


def test_each_kind_of_deploy_and_a_rollback_run_the_replay_check(local_platform):
    name, funker = "ways-py", local_platform.funker
    succeeds_quietly(deploy(local_platform, name, OLD))
    waiting_order(local_platform, name)
    for options in (("--canary", "10%"), ("--check", "order=1"), ("--dry-run",)):
        refused = deploy(local_platform, name, ADDED, *options)
        assert refused.code not in (0, 3)
        assert "this version breaks 1 job" in refused.stderr, refused
    project = {"functions": {name: {"source": name}}}
    (file := local_platform.sources / "funker.yaml").write_text(json.dumps(project))
    refused = funker("deploy", "-f", file, name)
    file.unlink()
    assert refused.code != 0
    assert "this version breaks 1 job" in refused.stderr, refused

    unchecked = succeeds_quietly(deploy(local_platform, name, ADDED, "--no-replay-check"))
    assert "replaying" not in unchecked.stderr
    new_order = waiting_order(local_platform, name)
    renamed = deploy(local_platform, name, ADDED.replace("fraud", "risk"))
    assert "2 of 2 places" in renamed.stderr
    assert (renamed.code, new_order in renamed.stderr) == (1, True), renamed
    deploy(local_platform, name, ADDED.replace("fraud", "risk"), "--no-replay-check")
    assert funker("deploy", write(local_platform, name, ADDED.replace("fraud", "score"))).code == 1
    assert "this version breaks 1 job" in funker.ok("rollback", name).stderr


def wait_until_exists(path):
    """Return an item for a plan in Python."""
    return f"run:[time.sleep(.1)for(_)in(iter(lambda:os.path.exists('{path}'),True))]"


@contextlib.contextmanager
def canary(platform, name, plan):
    """Start a canary with almost all calls, and yield the command that watches it."""
    source = write(platform, name, plan)
    options = ("--canary", "99.99%")
    with platform.funker.started("deploy", source, *options) as watch:
        try:
            assert any(b"new version 0 calls" in line for line in watch.stderr)
            yield watch
        finally:
            watch.kill()


@pytest.mark.parametrize("command", ["rollback", "rm"])
def test_a_job_that_has_run_in_a_canary_waits_for_it_and_stops_without_it(
    local_platform, tmp_path, command
):
    name, funker = f"canary-{command}-py", local_platform.funker
    gate = tmp_path / "gate"
    succeeds_quietly(deploy(local_platform, name, OLD, "--replicas", "1", "--slots", "1"))

    def order_in_canary():  # a new job goes to the old version while the canary has no free slot
        order = waiting_order(local_platform, name)
        steps = call_jobs_api(local_platform, do="steps", id=order)
        return any(step["name"] == "fraud" for step in steps) and order

    with canary(local_platform, name, f"{PATCHED} {wait_until_exists(gate)}") as watch:
        *orders, stranded = (until(order_in_canary) for _ in range(3))
        for order in orders:  # the first one occupies the canary's only slot
            approve(local_platform, order)
            until_job(local_platform, order, state="running")
        gate.touch()
        assert {result(local_platform, order) for order in orders} == {"reserve charge fraud ship"}

        warning = f"the job {stranded} has taken the new path of the patch 'fraud'"
        words = ("-y", f"{name}--next") if command == "rm" else (name,)
        assert warning in funker.ok(command, *words).stderr
        assert warning in watch.stderr.read().decode()
    approve(local_platform, stranded)
    until_job(local_platform, stranded, state="dead")
    until(lambda: stranded in funker.ok("ls").stderr, within=30)


@pytest.mark.parametrize(("language", "isolation"), [("py", "process"), ("mjs", "none")])
def test_a_patched_job_stops_in_older_code_until_it_is_retried(local_platform, language, isolation):
    name, funker = f"older-{language}", local_platform.funker
    succeeds_quietly(deploy(local_platform, name, OLD, isolation=isolation))
    succeeds_quietly(deploy(local_platform, name, PATCHED, isolation=isolation))
    stopped, kept = (waiting_order(local_platform, name) for _ in range(2))

    assert "has taken the new path of the patch 'fraud'" in funker.ok("rollback", name).stderr
    hotfix = f"{OLD} run:Promise.resolve()" if language == "mjs" else f"{OLD} run:0"
    refused = deploy(local_platform, name, hotfix, isolation=isolation)
    assert (refused.code != 0, "has taken the new path" in refused.stderr) == (True, True), refused
    assert deploy(local_platform, name, hotfix, "--no-replay-check", isolation=isolation).code == 0
    approve(local_platform, stopped)
    assert "`funker jobs retry" in until_job(local_platform, stopped, state="dead")["error"]
    funker.ok("jobs", "retry", stopped)
    assert result(local_platform, stopped) == "reserve charge ship"

    # A successor of the patched version may remove the call, and keep its new path.
    succeeds_quietly(deploy(local_platform, name, PATCHED, isolation=isolation))
    refused = deploy(local_platform, name, f"{hotfix} again", isolation=isolation)
    assert (refused.code != 0, "departs from the steps" in refused.stderr) == (True, True), refused
    # No replay can tell that from a revert, so the job is unverified.
    retired = deploy(local_platform, name, ADDED, isolation=isolation)
    assert (retired.code, "steps agree so far" in retired.stderr) == (0, True), retired
    approve(local_platform, kept)
    assert result(local_platform, kept) == "reserve charge fraud ship"


def test_the_replay_check_samples_a_running_job_and_counts_the_others(local_platform, tmp_path):
    name, gate = "running-py", tmp_path / "gate"
    plan = f"charge wait:approved pack {wait_until_exists(gate)} ship"
    succeeds_quietly(deploy(local_platform, name, plan))
    running, *_ = (waiting_order(local_platform, name) for _ in range(3))
    approve(local_platform, running)
    until(lambda: len(call_jobs_api(local_platform, do="steps", id=running)) == 3)
    refused = deploy(local_platform, name, "charge wait:approved box")
    gate.touch()
    assert refused.code != 0
    assert f"breaks 1 job of {name} that runs ({running}): the step 'box' is new" in refused.stderr
    assert "sample: 1 of 3 unfinished jobs" in refused.stderr
    assert "can't see the steps that 1 running job" in refused.stderr
    assert result(local_platform, running) == "charge pack ship"


#: Handlers whose last operation is a wait, so that no later one reports the signal as read.
FINAL_WAITS = {
    "plain-py": "import funker\ndef handle(): return [funker.wait_for('approved', within='1d')]",
    "stream-py": "import funker\ndef handle(): yield funker.wait_for('approved', within='1d')",
    "stream-mjs": "export default async function* (_, {waitFor}) "
    "{ yield await waitFor('approved', {within: '1d'}) }",
}


@pytest.mark.parametrize("name", FINAL_WAITS)
def test_a_signal_that_ends_its_job_is_listed_as_read(local_platform, name):
    (source := local_platform.sources / name).mkdir()
    (source / f"handler.{name.rpartition('-')[2]}").write_text(FINAL_WAITS[name])
    local_platform.funker.ok("deploy", source, "--isolation", "none", "--replicas", "0")
    order = call_jobs_api(local_platform, do="submit", function=name, value={})["id"]
    approve(local_platform, order)
    local_platform.funker.ok("scale", f"{name}=1")
    assert result(local_platform, order) == [True]
    (wait,) = call_jobs_api(local_platform, do="steps", id=order)
    assert (wait["state"], "may_be_unread" in wait) == ("done", False)


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_patch_stays_while_a_job_needs_its_old_path(local_platform, language):
    name = f"needed-{language}"
    ask = "funker.patched('v2')" if language == "py" else 'Promise.resolve(patched("v2"))'
    plan = "charge wait:approved wait:paid"
    succeeds_quietly(deploy(local_platform, name, plan))
    order = waiting_order(local_platform, name)
    succeeds_quietly(deploy(local_platform, name, f"run:{ask} {plan}"))
    for has_recorded_answer in (False, True):
        if has_recorded_answer:
            approve(local_platform, order)
            until_job(local_platform, order, awaits="paid")
        refused = deploy(local_platform, name, f"{plan} ship")
        assert refused.code == 1, refused
        assert "needs the old path of the patch 'v2'" in refused.stderr, refused
    succeeds_quietly(deploy(local_platform, name, plan))  # the job's own code


@on_both_backends
def test_a_deploy_after_a_removal_is_checked(platform):
    name = "removed-py"
    succeeds_quietly(deploy(platform, name, OLD))
    order = waiting_order(platform, name)
    platform.funker.ok("rm", "-y", name)
    refused = deploy(platform, name, ADDED)
    assert (refused.code, "the step 'fraud' is new" in refused.stderr) == (1, True), refused
    assert name not in platform.funker.ok("ls", "-q").stdout
    succeeds_quietly(deploy(platform, name, PATCHED))
    approve(platform, order)
    assert result(platform, order) == "reserve charge ship"


@on_both_backends
def test_a_web_app_does_not_finish_a_workflow(platform):
    name = "replaced-py"
    succeeds_quietly(deploy(platform, name, OLD))
    order = waiting_order(platform, name)
    (source := platform.sources / "form").mkdir()
    (source / "form.py").write_text(WEB_APP)
    options = ("--reset", f"--port={free_port()}", "--command=python3 form.py")
    refused = platform.funker("deploy", source, name, *options)
    assert (refused.code, f"breaks 1 job of {name}" in refused.stderr) == (1, True), refused

    platform.funker.ok("rm", "-y", name)
    platform.funker.ok("deploy", source, name, *options)
    approve(platform, order)
    assert "is a web app now" in platform.funker("jobs", "result", order).stderr
    until_job(platform, order, state="dead")
    plain = call_jobs_api(platform, do="submit", function=name, value={})["id"]
    until_job(platform, plain, state="done")

    succeeds_quietly(deploy(platform, name, OLD))
    platform.funker.ok("jobs", "retry", order)
    assert result(platform, order) == "reserve charge ship"


def test_a_canary_that_breaks_jobs_from_its_own_time_is_not_promoted(local_platform):
    name = "promotion-py"
    succeeds_quietly(deploy(local_platform, name, OLD))
    options = ("--canary", "70%")
    with local_platform.funker.started(
        "deploy", write(local_platform, name, ADDED), *options
    ) as watch:
        assert any(b"of the calls go" in line for line in watch.stderr)
        orders = []
        while watch.poll() is None:
            orders.append(waiting_order(local_platform, name))
        assert (watch.returncode, b"this version breaks" in watch.stderr.read()) == (1, True)
    for order in orders[:10]:
        approve(local_platform, order)
        assert result(local_platform, order) == "reserve charge ship"
