"""Functions that are programs, which read the request from stdin and write the result to stdout.

    handler.php  .rb  .sh  .pl      run by an interpreter
    go.mod  main.go  Cargo.toml     built into a program, unless the source contains one
    pom.xml  Handler.java           built into a jar, unless the source contains one

Dependencies in their manifests are installed too. Image builds install missing toolchains from
Debian, and the local backend uses those on this machine.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from funker.images.errors import SourceError
from funker.images.languages.build_step import Step, Tree, is_within, join


class Language(NamedTuple):
    """A language whose functions are programs."""

    name: str
    #: The file whose presence identifies the language.
    file: str
    command: tuple[str, ...]
    suffix: str


#: Name of the executable to run if no other entry point is found or configured.
PROGRAM = "handler"
#: Runs a compiled program, which is built from the source if it is missing.
_RUN_BINARY = (f"./{PROGRAM}",)
#: Runs a jar, which is built from the source if it is missing.
_RUN_JAR = ("java", "-jar", f"{PROGRAM}.jar")
LANGUAGES = (
    Language("PHP", "handler.php", ("php", "handler.php"), ".php"),
    Language("Ruby", "handler.rb", ("ruby", "handler.rb"), ".rb"),
    Language("Bash", "handler.sh", ("bash", "handler.sh"), ".sh"),
    Language("Perl", "handler.pl", ("perl", "handler.pl"), ".pl"),
    Language("Go", "go.mod", _RUN_BINARY, ".go"),
    Language("Go", "main.go", _RUN_BINARY, ".go"),
    Language("Rust", "Cargo.toml", _RUN_BINARY, ".rs"),
    Language("Java", "pom.xml", _RUN_JAR, ".java"),
    Language("Java", "Handler.java", _RUN_JAR, ".java"),
)

#: Commands that start a JavaScript program.
JAVASCRIPT = ("node", "npm", "npx", "pnpm", "yarn")
#: For each interpreter, an executable to check for, and the Debian package to install without it.
#: Perl is detected by `corelist`, because `perl` may be installed without most of its core modules.
INTERPRETERS: Mapping[str, Mapping[str, str]] = {
    "bash": {"bash": "bash"},
    "bundle": {"bundle": "ruby-bundler"},
    "java": {"java": "default-jre-headless"},
    "perl": {"corelist": "perl"},
    "php": {"php": "php-cli"},
    "ruby": {"ruby": "ruby"},
}
#: Without COMPOSER_ALLOW_SUPERUSER, Composer disables plugins for root outside of containers.
_COMPOSER = (
    "COMPOSER_ALLOW_SUPERUSER=1 "
    "composer install --no-dev --no-interaction --no-progress --quiet --optimize-autoloader"
)
#: `--standalone` generates a file that loads the gems without Bundler, whose startup would take
#: longer than most calls.
_BUNDLE = (
    "BUNDLE_PATH=vendor/bundle BUNDLE_WITHOUT=development:test BUNDLE_FROZEN={} "
    "bundle install --quiet --standalone"
)
_BUNDLE_DIR = "vendor/bundle"
_BUNDLER_SETUP = f"./{_BUNDLE_DIR}/bundler/setup.rb"
#: The `-gcflags` make paths in stack traces relative to the function's directory. `go build
#: -trimpath` would do the same, but recompiles the standard library, which takes 14 s.
_GO = """go build -buildvcs=false -gcflags="./...='-trimpath=$PWD'" -o {} {}"""
#: All functions share one target directory as a build cache, because crates take minutes to
#: compile.
_CARGO = (
    'export CARGO_TARGET_DIR="${{XDG_CACHE_HOME:-$HOME/.cache}}/funker/cargo" && '
    'cargo build --quiet --release{} --bin {} && cp "$CARGO_TARGET_DIR/release/{}" {}'
)
_MAVEN_PACKAGE = "mvn --quiet --batch-mode -Dmaven.test.skip=true package"
#: Picks the largest jar, which is the one that includes the dependencies.
_MAVEN = _MAVEN_PACKAGE + ' && cp "$(ls -S target/*.jar | head -1)" {}'
#: A shell template that builds a jar with plain `javac`. Takes the main class and the jar's path.
_JAVAC = (
    "javac -cp 'lib/*' -d classes $(find . -name '*.java') && "
    "printf 'Main-Class: {}\\nClass-Path: %s\\n' \"$(echo lib/*.jar)\" > classes/manifest "
    "&& jar --create --file {} --manifest classes/manifest -C classes . && rm -r classes"
)
#: Unsupported manifests by interpreter, each with advice on what to do instead.
_UNSUPPORTED: Mapping[str, Mapping[str, str]] = {
    "java": dict.fromkeys(("build.gradle", "build.gradle.kts"), "put jars into lib"),
    "perl": {"cpanfile": "name Debian packages in packages.txt"},
}
#: The syntax check command of each interpreter.
_SYNTAX_CHECKS = {"bash": "bash -n {}", "php": "php -l {}", "ruby": "ruby -c {}"}


class Program(NamedTuple):
    command: tuple[str, ...]
    build: Step | None = None
    #: A shell command that checks the script's syntax. Empty if there is none.
    check: str = ""
    warnings: tuple[str, ...] = ()
    #: Environment variables that the command needs.
    variables: Mapping[str, str] = {}


def is_shell_line(command: Sequence[str]) -> bool:
    return [*command[1:2]] == ["-c"] and PurePosixPath(command[0]).name in ("sh", "bash")


def interpreter_of(command: Sequence[str]) -> str:
    """Return the program that a command starts, looking inside `sh -c 'exec node app.js'` too."""
    if not is_shell_line(command):
        return "".join(command[:1])
    started = re.findall(
        r"(?:^|[;&|]|\bexec )\s*(?:\w+=\S*\s+)*(?!exec )([\w-]+)", "".join(command[2:3])
    )
    return next((word for word in started if word in (*JAVASCRIPT, *INTERPRETERS)), command[0])


def program_of(file: str) -> tuple[str, ...]:
    """Return the command that runs a single file, or () if unknown."""
    language = next((candidate for candidate in LANGUAGES if file.endswith(candidate.suffix)), None)
    if language is None or language.command == _RUN_BINARY:
        return language.command if language else ()
    return (language.command[0], file)  # java compiles a single file itself


def detect_other_language(files: Iterable[str]) -> tuple[Language, str] | None:
    for language in LANGUAGES:
        for file in sorted(files):
            if file.endswith(language.suffix) and "/" not in file:
                name = "Handler.java" if language.name == "Java" else language.file
                run = shlex.join(program_of(file))
                hint = f"Name the program {name}, or set its command: --command {run!r}."
                if language.command == _RUN_BINARY:
                    start = "cargo init" if language.name == "Rust" else "go mod init NAME"
                    hint = f"A function in {language.name} is a standalone program: `{start}`."
                return language, hint
    return None


def program(
    tree: Tree, command: Sequence[str], local: Sequence[str], *, has_build_command: bool = False
) -> Program:
    """Return how to build and run `command`. `local` are the paths of local packages.

    Raises `SourceError` for an invalid manifest.
    """
    first, *rest = command
    script = next((word for word in rest if tree.function_path(word) in tree), "")
    check = (
        _SYNTAX_CHECKS[first].format(shlex.quote(script))
        if script and first in _SYNTAX_CHECKS
        else ""
    )
    if interpreter_of(command) == "php" and _needs_composer(tree):
        step = _step(tree, _COMPOSER, {"composer": "composer unzip"}, manual_command=_COMPOSER)
        return Program((*command,), step, check)
    runs_bundler = interpreter_of(command) == "bundle" and not has_build_command
    if (first == "ruby" or runs_bundler) and _needs_bundler(tree) and _BUNDLER_SETUP not in command:
        frozen = str(tree.function_path("Gemfile.lock") in tree).lower()
        local_flag = " --local" if any(path.endswith(".gem") for path in tree.files) else ""
        needs = {"bundle": "ruby-bundler ruby-dev build-essential"}
        reads = [path for path in tree.files if _is_bundler_input(path, local)]
        install = _BUNDLE.format(frozen) + local_flag
        step = _step(
            tree,
            install,
            needs,
            manual_command="bundle install",
            inputs=reads,
            output_dir=_BUNDLE_DIR,
        )
        if runs_bundler:
            variables = {"BUNDLE_PATH": _BUNDLE_DIR, "BUNDLE_WITHOUT": "development:test"}
            return Program((*command,), step, variables=variables)
        return Program((first, "-r", _BUNDLER_SETUP, *rest), step, check)
    words = command
    if is_shell_line(command) and not has_build_command:
        words = re.findall(r"(?<!\S)(?:\./bin|(?:\./)?target)/[\w./*-]+", " ".join(rest))
    for word in words:
        path = PurePosixPath(tree.function_path(word))
        if (word.startswith("./") or word.endswith(".jar")) and ".." not in path.parts:
            build = _build(tree, word)
            if str(path) not in tree:
                return Program((*command,), build, check)
            warning = f"{path} isn't rebuilt: remove this file to build it from source"
            return Program((*command,), None, check, (warning,) if build else ())
    return Program((*command,), None, check)


def unsupported_manifests(tree: Tree, command: Sequence[str]) -> tuple[str, ...]:
    if tree.function_path("pom.xml") in tree:
        return ()
    names = _UNSUPPORTED.get(command[0], {})
    return tuple(
        f"{path} isn't supported: {instead}"
        for name, instead in names.items()
        if (path := tree.function_path(name)) in tree
    )


def _build(tree: Tree, target: str) -> Step | None:
    """Return the step that builds the program `target`, or None.

    Raises `SourceError` if the source contains several programs.
    """
    output = shlex.quote(target)
    if target.endswith(".jar"):
        needs = "default-jdk-headless"
        if tree.function_path("pom.xml") in tree:
            maven = {"mvn": f"maven {needs}"}
            is_in_place = PurePosixPath(target).parts[0] == "target"
            command = _MAVEN_PACKAGE if is_in_place else _MAVEN.format(output)
            return _step(tree, command, maven, manual_command="mvn package")
        if tree.function_path("Handler.java") in tree:
            text = tree.text(tree.function_path("Handler.java"))
            package = re.search(r"(?m)^\s*package\s+([\w.]+)\s*;", text)
            name = f"{package[1]}.Handler" if package else "Handler"
            by_hand = "javac -d /tmp/classes Handler.java"
            return _step(
                tree, _JAVAC.format(name, output), {"javac": needs}, manual_command=by_hand
            )
        return None
    if tree.function_path("Cargo.toml") in tree:
        is_named = target.startswith("./target/release/")
        name = shlex.quote(PurePosixPath(target).name if is_named else _cargo_binary(tree))
        lock = any(join(top, "Cargo.lock") in tree for top in tree.ancestors())
        command = _CARGO.format(" --locked" if lock else "", name, name, output)
        if (parent := PurePosixPath(target).parent).name:
            command = f"mkdir -p {shlex.quote(str(parent))} && {command}"
        return _step(tree, command, {"cargo": "cargo"}, manual_command="cargo build")
    if (single := next(iter(tree.files), "")).endswith(".rs") and len(tree.files) == 1:
        command = f"rustc -O -o {output} {shlex.quote(single)}"
        return _step(tree, command, {"rustc": "rustc"}, manual_command="rustc")
    named = f"cmd/{PurePosixPath(target).name}"
    is_named = target.startswith("./bin/") and tree.function_path(f"{named}/main.go") in tree
    if go_package := shlex.quote(f"./{named}") if is_named else _go_main_package(tree):
        command = _GO.format(output, go_package)
        by_hand = f"go build -o /dev/null {go_package}"
        return _step(tree, command, {"go": "golang-go ca-certificates"}, manual_command=by_hand)
    return None


def _go_main_package(tree: Tree) -> str:
    """Return the Go `main` package to build, or "" if there is none.

    Raises `SourceError` if the source contains several programs.
    """
    code = [
        path
        for path in tree.files
        if path.endswith(".go")
        and not path.endswith("_test.go")
        and is_within(path, [tree.function_dir])
    ]
    if any(PurePosixPath(path).parent == PurePosixPath(tree.function_dir) for path in code):
        has_module = any(join(top, "go.mod") in tree for top in tree.ancestors())
        return "." if has_module else "*.go"
    programs = sorted(
        {
            str(PurePosixPath(path).parent)
            for path in code
            if re.search(r"(?m)^package main\b", tree.text(path)) and "/vendor/" not in f"/{path}"
        }
    )
    if len(programs) > 1:
        raise SourceError(
            f"the source contains several programs: {', '.join(programs)}",
            hint="Deploy the directory of one program.",
        )
    subdirectory = (
        str(PurePosixPath(programs[0]).relative_to(tree.function_dir)) if programs else ""
    )
    return shlex.quote(f"./{subdirectory}") if subdirectory else ""


def _step(
    tree: Tree,
    command: str,
    programs: Mapping[str, str],
    *,
    manual_command: str,
    inputs: Collection[str] = (),
    output_dir: str = "",
) -> Step:
    return Step(
        command=command,
        manual_command=manual_command,
        failure="its packages can't be installed" if output_dir else "the function can't be built",
        directory=tree.function_dir,
        inputs=frozenset(inputs) or None,
        output_dir=output_dir,
        programs=programs,
    )


def _needs_bundler(tree: Tree) -> bool:
    return (
        re.search(r"(?m)^\s*(gem|gemspec)\b", tree.text(tree.function_path("Gemfile"))) is not None
    )


def _needs_composer(tree: Tree) -> bool:
    path = tree.function_path("composer.json")
    if path not in tree or tree.function_path("vendor/autoload.php") in tree:
        return False
    manifest = tree.json(path)
    # Platform requirements such as `php` and `ext-json` have no slash, and aren't installed.
    return any("/" in name for name in manifest.get("require") or ()) or "autoload" in manifest


def _is_bundler_input(path: str, local: Sequence[str]) -> bool:
    return (
        is_within(path, local)
        or PurePosixPath(path).name in ("Gemfile", "Gemfile.lock", ".ruby-version")
        or (path.endswith((".gem", ".gemspec")))
    )


def _cargo_binary(tree: Tree) -> str:
    """Return the name of the binary that `cargo run` would choose. Raises `SourceError`."""
    path = tree.function_path("Cargo.toml")
    manifest = tree.toml(path)
    package = manifest.get("package", {})
    programs = [
        package.get("default-run"),
        *(binary.get("name") for binary in manifest.get("bin", [])),
    ]
    if not any(programs) and tree.function_path("src/main.rs") not in tree:
        binary_pattern = re.compile(
            re.escape(tree.function_path("src/bin/")) + r"([^/]+)(?:\.rs|/main\.rs)"
        )
        programs = [match[1] for file in tree.files if (match := binary_pattern.fullmatch(file))]
        if len(programs) > 1:
            raise SourceError(
                f"{tree.files[path].location} has several programs: {', '.join(programs)}",
                hint=f'Choose one in its [package]: default-run = "{programs[0]}".',
            )
    name = next(filter(None, [*programs, package.get("name")]), None)
    if name is None:
        members = ", ".join(manifest.get("workspace", {}).get("members", []))
        raise SourceError(
            f"{tree.files[path].location} has no program",
            hint=f"Deploy the directory of a member: {members}." if members else "",
        )
    return str(name)
