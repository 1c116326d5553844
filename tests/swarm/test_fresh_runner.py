"""A CI runner has no images and no build cache. A swarm's worker stands in for its engine."""

from __future__ import annotations

from contextlib import closing

from docker import DockerClient

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.images.function_images import prepare
from funker.deploy.pipeline import open_source
from funker.images import builder
from funker.progress_log import progress_handler
from funker.spec import FunctionConfig

APP = """\
FROM {base}
ARG COLOUR
RUN head -c 8 /dev/urandom > /unique
USER 1001
EXPOSE 8000
CMD ["python3", "-m", "http.server", "8000"]
"""


def publish_base(host, cluster, reference, version):
    """Push a new version of a base image, and remove it from the engine."""
    with closing(DockerClient(host, timeout=300)) as client:
        text = f"FROM {cluster.env['FUNKER_BASE']}\nENV BASE_VERSION={version}\n"
        builder.run(client, dockerfile=text, tag=reference)
        assert "errorDetail" not in client.images.push(reference)
        client.images.remove(reference)


def prepared(cluster, host, config):
    """Return the function's image on an engine, and whether it was built."""
    options = {"base": config.base or cluster.env["FUNKER_BASE"], "registry": config.registry}
    lines = []
    with closing(Engine(Endpoint(host))) as engine, progress_handler(lines.append):
        image = prepare(engine, open_source(config), tag=None, **options)
    return image, any(line.startswith("building") for line in lines)


def test_an_engine_without_a_cache_reuses_the_registry_s_image_until_an_input_changes(
    cluster, name, tmp_path
):
    first, fresh = cluster.hosts
    base = f"{cluster.registry}/{name}-base:1"
    publish_base(first, cluster, base, 1)
    (tmp_path / "Dockerfile").write_text(APP.format(base=base))
    app = FunctionConfig(source=str(tmp_path), name=name, registry=cluster.registry)

    image, is_built = prepared(cluster, first, app)
    assert (image.port, image.user, is_built) == (8000, "1001", True)
    assert prepared(cluster, fresh, app) == (image, False)
    red = app.changed(build_args=["COLOUR=red"])
    assert prepared(cluster, first, red)[0].image_name != image.image_name


def test_pull_builds_on_a_newer_base_image(cluster, name, tmp_path):
    builder_host, other_host = cluster.hosts
    base = f"{cluster.registry}/{name}-base:1"
    (tmp_path / "handler/handler.py").parent.mkdir()
    (tmp_path / "handler/handler.py").write_text("def handle(): pass")
    (tmp_path / "app").mkdir()
    (tmp_path / "app/Dockerfile").write_text(APP.format(base=base))

    def base_version(source, **settings):
        settings["base"] = base if source == "handler" else None
        config = FunctionConfig(source=str(tmp_path / source), name=name, **settings)
        image = prepared(cluster, builder_host, config)[0].image
        with closing(DockerClient(builder_host)) as client:
            variables = client.images.get(image).attrs["Config"]["Env"]
        return int(dict(entry.split("=", 1) for entry in variables)["BASE_VERSION"])

    for version, source in ((1, "app"), (2, "app"), (3, "handler")):
        publish_base(other_host, cluster, base, version)
        assert base_version(source) == max(version - 1, 1)
        assert base_version(source, pull=True) == version
        assert base_version(source) == version


def test_a_deploy_with_a_key_from_a_fresh_runner_changes_nothing(cluster, funker, tmp_path):
    env = {**cluster.env, "FUNKER_BACKEND": "swarm"}
    (tmp_path / "app").mkdir()
    (tmp_path / "app/Dockerfile").write_text(APP.format(base=env["FUNKER_BASE"]))
    funker.ok("up", "--remote-deploy", "--publish", "7000", env=env)
    key = funker.ok("keys", "create", "ci", "--call", "funker.fleet:deploy", env=env).stdout
    (tmp_path / "ci.key").write_text(key)
    words = ["deploy", "app", "--key", "ci.key", "--registry", cluster.registry, "--json"]
    words += ["--build-arg", "COLOUR=red"]
    runs = [
        funker.ok(*words, cwd=tmp_path, env=env | {"DOCKER_HOST": host}) for host in cluster.hosts
    ]
    assert [run.json["outcome"] for run in runs] == ["created", "unchanged"]
    assert "building" not in runs[1].stderr
    with closing(DockerClient(cluster.hosts[0])) as manager:
        template = manager.api.inspect_service("app")["Spec"]["TaskTemplate"]
    assert template["ContainerSpec"]["User"] == "1001"
