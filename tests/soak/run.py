#!/usr/bin/env python3
"""Runs the parts of `make soak` that have not passed on this commit, and lists each part with its commit.

A part is a test of nextest's profile `soak`, or a command. The exit status is 0 only if every selected part has passed.
"""

import argparse
import fcntl
import json
import os
import signal
import subprocess
import sys
import zlib
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

SOAK_TESTS = ["--profile", "soak", "--run-ignored", "only"]


class SoakError(Exception):
    """The run cannot begin or continue."""


@dataclass(frozen=True)
class Part:
    name: str
    # None if this machine lacks what the part needs.
    command: list[str] | None


@dataclass(frozen=True)
class Tree:
    """The state of the working tree."""

    commit: str
    is_dirty: bool
    # The times also reveal an edit that was undone.
    mtimes: dict[str, int]

    @staticmethod
    def read() -> "Tree":
        commit = output(["git", "rev-parse", "HEAD"]).strip()
        changes = output(["git", "--no-optional-locks", "status", "--porcelain", "--untracked-files=normal"])
        paths = output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]).split("\0")
        mtimes = {path: os.lstat(path).st_mtime_ns for path in paths if os.path.lexists(path)}
        return Tree(commit, bool(changes), mtimes)

    def require_unchanged(self) -> None:
        now = Tree.read()
        if now != self:
            paths = (path for path, _ in now.mtimes.items() ^ self.mtimes.items())
            example = min(paths, default="HEAD or the index")
            raise SoakError(f"the working tree changed during the run ({example}); start it again")


class Ledger:
    """The commit on which each part has passed, as lines of `CRC32 COMMIT PART`.

    A part has at most one line, and failures have none. Damage can therefore lose a pass, but never restore one.
    """

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        # Open until the process ends.
        self.directory = os.open(directory, os.O_RDONLY)
        try:
            fcntl.flock(self.directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SoakError(f"another run is using {directory}") from None
        self.path = directory / "passed"
        self.path.touch()
        self.commits: dict[str, str] = {}
        for number, line in enumerate(self.path.read_bytes().splitlines(), 1):
            checksum, _, entry = line.partition(b" ")
            if entry and checksum == crc32(entry):
                commit, _, name = entry.decode().partition(" ")
                self.commits[name] = commit
            else:
                say(f"line {number} of {self.path} is damaged, so its part has not passed")

    def record(self, name: str, commit: str) -> None:
        self.commits[name] = commit
        self.save()

    def forget(self, names: Iterable[str]) -> None:
        for name in names:
            self.commits.pop(name, None)
        self.save()

    def save(self) -> None:
        entries = (f"{commit} {name}".encode() for name, commit in self.commits.items())
        temporary = self.path.with_suffix(".new")
        with temporary.open("wb") as file:
            file.writelines(b"%s %s\n" % (crc32(entry), entry) for entry in entries)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(self.path)
        os.fsync(self.directory)


@dataclass(frozen=True)
class Result:
    status: str
    commit: str = ""


def crc32(data: bytes) -> bytes:
    return b"%08x" % zlib.crc32(data)


def say(message: str) -> None:
    print(f"soak: {message}", file=sys.stderr)


def bound(command: list[str]) -> list[str]:
    """The command ends with this process, even after `kill -9`, so that it does not run beside the next run."""
    return ["setpriv", "--pdeathsig", "TERM", *command]


def output(command: list[str]) -> str:
    process = subprocess.run(bound(command), stdout=subprocess.PIPE, check=False)
    if process.returncode != 0:
        raise SoakError(f"`{' '.join(command)}` failed")
    return os.fsdecode(process.stdout)


def succeeds(command: list[str]) -> bool:
    process = subprocess.Popen(bound(command))
    try:
        return process.wait() == 0
    finally:
        # Ctrl-C has reached the command too, which may need time to clean up.
        process.wait()


def shell(script: str) -> list[str]:
    return ["bash", "-euo", "pipefail", "-c", script]


def list_tests(binaries: Path, filterset: str) -> list[tuple[str, str]]:
    """The binary ID and the name of each soak test that matches."""
    command = ["cargo", "nextest", "list", "--binaries-metadata", str(binaries), *SOAK_TESTS]
    suites = json.loads(output([*command, "--message-format", "json", "-E", filterset]))["rust-suites"]
    return [
        (binary, name)
        for binary, suite in suites.items()
        for name, test in suite["testcases"].items()
        if test["filter-match"]["status"] == "matches"
    ]


def select_tests(names: list[str], options: argparse.Namespace) -> list[Part]:
    """Builds the tests, and returns those that contain one of the names, or all without names."""
    # With the list of binaries, nextest does not build again for each part.
    binaries = options.state / "binaries.json"
    build = ["cargo", "nextest", "list", "--workspace", "--locked", "--list-type", "binaries-only"]
    binaries.write_text(output([*build, "--message-format", "json"]), encoding="utf-8")
    tests = list_tests(binaries, "all()")
    if not tests:
        raise SoakError("nextest lists no soak test")
    for name in names:
        if not any(name in test for _, test in tests):
            raise SoakError(f"no part matches `{name}`")

    runnable = list_tests(binaries, options.runnable)
    run = ["cargo", "nextest", "run", "--binaries-metadata", str(binaries), *SOAK_TESTS]
    run += ["--no-tests", "fail", "--status-level", "pass"]
    if options.no_capture:
        run.append("--no-capture")
    parts = []
    for binary, test in tests:
        if not names or any(name in test for name in names):
            command = [*run, "-E", f"binary_id(={binary}) & test(={test})"]
            parts.append(Part(f"{binary} {test}", command if (binary, test) in runnable else None))
    return parts


def select(options: argparse.Namespace) -> list[Part]:
    commands = [Part(name, shell(script)) for name, script in options.command]
    if not options.names:
        return select_tests([], options) + commands
    commands = [part for part in commands if part.name in options.names]
    test_names = [name for name in options.names if all(part.name != name for part in commands)]
    tests = select_tests(test_names, options) if test_names else []
    return tests + commands


def earlier_result(part: Part, ledger: Ledger, tree: Tree, any_commit: bool) -> Result:
    commit = ledger.commits.get(part.name)
    is_current = commit == tree.commit and not tree.is_dirty
    if commit and (is_current or any_commit):
        return Result("passed", commit[:12])
    return Result("not run" if part.command else "skipped")


def run_parts(parts: list[Part], results: dict[str, Result], ledger: Ledger, tree: Tree) -> None:
    """Runs the parts that have no result yet. `results` is up to date even if this raises."""
    commit = tree.commit[:12] + ("-dirty" if tree.is_dirty else "")
    for number, part in enumerate(parts, 1):
        if part.command is None or results[part.name].status == "passed":
            continue
        say(f"part {number} of {len(parts)}: {part.name}")
        # Before it starts, so that an earlier pass cannot outlive a failure that a crash left unrecorded.
        ledger.forget([part.name])
        results[part.name] = Result("unfinished")
        has_passed = succeeds(part.command)
        if not has_passed:
            results[part.name] = Result("failed", commit)
        tree.require_unchanged()
        if has_passed:
            if not tree.is_dirty:
                ledger.record(part.name, tree.commit)
            results[part.name] = Result("passed", commit)


def report(results: dict[str, Result]) -> None:
    # What needs attention comes last, where a terminal still shows it.
    for name, result in sorted(results.items(), key=lambda item: item[1].status != "passed"):
        print(f"{result.status:<10}  {result.commit or '-':<18}  {name}")
    counts = Counter(result.status for result in results.values())
    print(", ".join(f"{count} {status}" for status, count in counts.items()), flush=True)


def soak(options: argparse.Namespace) -> bool:
    ledger = Ledger(options.state)
    # Before the build, which must be of this tree too.
    tree = Tree.read()
    if tree.is_dirty:
        say("the working tree has uncommitted changes, so no pass is recorded")
    if options.fresh and not options.names:
        ledger.forget(list(ledger.commits))
    if not succeeds(shell(options.build)):
        raise SoakError("the build failed")
    parts = select(options)
    tree.require_unchanged()
    if options.fresh:
        ledger.forget(part.name for part in parts)

    results = {part.name: earlier_result(part, ledger, tree, options.any_commit) for part in parts}
    try:
        run_parts(parts, results, ledger, tree)
    finally:
        report(results)
    return all(result.status == "passed" for result in results.values())


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a part of a test's name, or a command's whole name")
    parser.add_argument("--any-commit", action="store_true", help="accept parts that passed on another commit")
    parser.add_argument("--fresh", action="store_true", help="forget that the selected parts have passed")
    parser.add_argument("--no-capture", action="store_true", help="show the output of tests")
    makefile = parser.add_argument_group("set by the Makefile")
    makefile.add_argument("--state", type=Path, required=True, metavar="DIR", help="where the ledger is kept")
    makefile.add_argument("--build", required=True, metavar="SCRIPT", help="builds the programs that the parts start")
    makefile.add_argument("--runnable", required=True, metavar="FILTERSET", help="the tests that this machine can run")
    makefile.add_argument(
        "--command", nargs=2, action="append", default=[], metavar=("NAME", "SCRIPT"), help="a part that is not a test"
    )
    return parser.parse_intermixed_args()


def main() -> int:
    try:
        return 0 if soak(parse_options()) else 1
    except (SoakError, OSError) as error:
        say(str(error))
        return 1
    except KeyboardInterrupt:
        say("interrupted; the next run continues here")
        return 128 + signal.SIGINT


if __name__ == "__main__":
    sys.exit(main())
