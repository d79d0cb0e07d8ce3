#!/usr/bin/env python3
"""Tests run.py as a process, in a scratch repository with a crate of three soak tests."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import unittest
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
DEADLINE_SECONDS = 120
ROW = re.compile(r"^(passed|failed|skipped|unfinished|not run) +(\S+) +(.+)$", re.MULTILINE)

# Each part, and the build, logs its name and then runs the hook of that name.
PART = 'echo "$1" >>"$SCRATCH/log"; [ ! -e "$SCRATCH/$1.hook" ] || . "$SCRATCH/$1.hook"'
# A hook that says that it runs, and waits for a signal.
HANG = 'exec 3>"$SCRATCH/fifo"; echo started >&3; exec sleep infinity'
CRATE = {
    "Cargo.toml": '[package]\nname = "tiny"\nversion = "0.1.0"\nedition = "2021"\n[workspace]\n',
    ".gitignore": "/target\n",
    ".config/nextest.toml": "[profile.soak]\ndefault-filter = 'test(/(^|::|_)soak/)'\n",
    "notes": "",
    "src/lib.rs": """#![cfg(test)]
        fn part(name: &str) {
            let script = std::env::var("SCRATCH").unwrap() + "/part";
            assert!(std::process::Command::new("sh").args([&script, name]).status().unwrap().success());
        }
        #[test] #[ignore] fn soak_disk() { part("disk") }
        #[test] #[ignore] fn soak_disk_full() { part("disk_full") }
        mod needs_gpu { #[test] #[ignore] fn soak() { super::part("gpu") } }
        #[test] #[ignore] fn manual() { part("manual") }
        #[test] fn soak_helper() { part("helper") }
    """,
}
DISK, DISK_FULL, GPU = "tiny soak_disk", "tiny soak_disk_full", "tiny needs_gpu::soak"


@dataclass
class Run:
    code: int
    # The parts that were started, in order.
    started: list[str]
    # The status and the commit of each listed part.
    listed: dict[str, tuple[str, str]]
    stderr: str


class SoakTest(unittest.TestCase):
    def setUp(self) -> None:
        self.scratch = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.repository = self.scratch / "repository"
        self.ledger = self.scratch / "state/passed"
        inherited = ("GIT_", "NEXTEST", "RUSTC_WORKSPACE_WRAPPER")
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(inherited)}
        self.env |= {
            "SCRATCH": str(self.scratch),
            "CARGO_TARGET_DIR": str(self.scratch / "target"),
            "GIT_CONFIG_GLOBAL": os.devnull,
        }
        for name, text in CRATE.items():
            path = self.repository / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        shutil.copy(HERE / "../../rust-toolchain.toml", self.repository)
        (self.scratch / "part").write_text(PART)
        os.mkfifo(self.scratch / "fifo")
        subprocess.run(["cargo", "generate-lockfile", "--offline", "--quiet"], cwd=self.repository, env=self.env, check=True)
        self.git("init", "--quiet")
        self.git("add", ".")
        self.head = self.commit()

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
        return subprocess.check_output(command, cwd=self.repository, env=self.env, text=True).strip()

    def commit(self) -> str:
        self.git("commit", "--quiet", "--allow-empty", "--message", "change")
        return self.git("rev-parse", "HEAD")[:12]

    def hook(self, name: str, script: str) -> None:
        (self.scratch / f"{name}.hook").write_text(script)

    def start(self, *arguments: str, runnable: str = "all()") -> "subprocess.Popen[str]":
        (self.scratch / "log").write_text("")
        # A background job inherits an ignored SIGINT.
        command = ["env", "--default-signal=INT", str(HERE / "run.py"), "--state", str(self.ledger.parent)]
        command += ["--runnable", runnable, "--build", 'sh "$SCRATCH/part" build']
        for name in "abc":
            command += ["--command", name, f'sh "$SCRATCH/part" {name}']
        process = subprocess.Popen(
            [*command, *arguments],
            cwd=self.repository,
            env=self.env,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            process_group=0,
        )
        self.addCleanup(process.kill)
        return process

    def finish(self, process: "subprocess.Popen[str]") -> Run:
        """Returns once the run and all commands that share its output have ended."""
        stdout, stderr = process.communicate(timeout=DEADLINE_SECONDS)
        started = [name for name in (self.scratch / "log").read_text().split() if name != "build"]
        listed = {name: (status, commit) for status, commit, name in ROW.findall(stdout)}
        return Run(process.returncode, started, listed, stderr)

    def soak(self, *arguments: str, runnable: str = "all()") -> Run:
        return self.finish(self.start(*arguments, runnable=runnable))

    def wait_for_hang(self) -> None:
        command = ["head", "-n1", str(self.scratch / "fifo")]
        self.assertEqual(subprocess.check_output(command, timeout=DEADLINE_SECONDS), b"started\n")

    def assert_run(self, run: Run, code: int, started: list[str]) -> None:
        self.assertEqual((run.code, run.started), (code, started), run.stderr)

    def test_each_part_runs_once_and_is_listed_with_its_commit(self) -> None:
        listed = {name: ("passed", self.head) for name in [GPU, DISK, DISK_FULL, "a", "b", "c"]}
        for started in [["gpu", "disk", "disk_full", "a", "b", "c"], []]:
            run = self.soak()
            self.assert_run(run, 0, started)
            self.assertEqual(run.listed, listed)

    def test_names_select_tests_by_substring_and_commands_by_whole_name(self) -> None:
        run = self.soak("disk", "--no-capture", "b")
        self.assert_run(run, 0, ["disk", "disk_full", "b"])
        self.assertEqual(list(run.listed), [DISK, DISK_FULL, "b"])

        run = self.soak("gpu", "misspelt")
        self.assert_run(run, 1, [])
        self.assertIn("no part matches `misspelt`", run.stderr)

    def test_failed_and_skipped_tests_have_not_passed(self) -> None:
        self.hook("disk", "exit 1")
        without_gpu = "all() - test(needs_gpu)"
        run = self.soak("soak", runnable=without_gpu)
        self.assert_run(run, 1, ["disk", "disk_full"])
        self.assertEqual(run.listed, {GPU: ("skipped", "-"), DISK: ("failed", self.head), DISK_FULL: ("passed", self.head)})

        self.hook("disk", "")
        self.assert_run(self.soak("soak", runnable=without_gpu), 1, ["disk"])
        self.assert_run(self.soak("soak"), 0, ["gpu"])

    def test_a_pass_on_another_commit_needs_the_flag(self) -> None:
        self.soak("a")
        newer = self.commit()
        run = self.soak("a", "b", "--any-commit")
        self.assert_run(run, 0, ["b"])
        self.assertEqual(run.listed, {"a": ("passed", self.head), "b": ("passed", newer)})

        run = self.soak("a", "b")
        self.assert_run(run, 0, ["a"])
        self.assertEqual(run.listed["a"], ("passed", newer))

    def test_a_failure_cancels_an_earlier_pass(self) -> None:
        self.soak("a")
        self.commit()
        self.hook("a", "exit 1")
        self.assert_run(self.soak("a"), 1, ["a"])
        self.git("checkout", "--quiet", self.head)
        self.assert_run(self.soak("a", "--any-commit"), 1, ["a"])

    def test_a_tree_with_uncommitted_changes_is_not_its_commit(self) -> None:
        for path in ["notes", "untracked"]:
            with self.subTest(path):
                self.soak("a")
                (self.repository / path).write_text("changed")
                run = self.soak("a")
                self.assert_run(run, 0, ["a"])
                self.assertEqual(run.listed["a"], ("passed", f"{self.head}-dirty"))
                self.git("stash", "--quiet", "--include-untracked")
                self.assert_run(self.soak("a", "--any-commit"), 0, ["a"])

    def test_a_change_of_the_tree_stops_the_run_and_voids_its_part(self) -> None:
        commit = "git -c user.name=test -c user.email=test@example.com commit --quiet --allow-empty --message more"
        for change in ["echo edit >notes", "echo edit >notes; git checkout --quiet notes", "touch new", commit]:
            with self.subTest(change):
                self.hook("b", change)
                run = self.soak("a", "b", "c", "--fresh")
                self.assert_run(run, 1, ["a", "b"])
                self.assertEqual(run.listed, {"a": ("passed", self.head), "b": ("unfinished", "-"), "c": ("not run", "-")})
                self.hook("b", "")
                self.git("reset", "--quiet", "--hard", self.head)
                self.git("clean", "--quiet", "--force")
                self.assert_run(self.soak("a", "b", "c", "--any-commit"), 0, ["b", "c"])

    def test_nothing_passes_if_the_build_fails_or_the_tree_changes_during_it(self) -> None:
        self.soak("a")
        for script, message in [("exit 1", "the build failed"), ("echo edit >notes", "tree changed")]:
            with self.subTest(script):
                self.hook("build", script)
                run = self.soak("a", "b")
                self.assert_run(run, 1, [])
                self.assertIn(message, run.stderr)

    def test_fresh_forgets_the_selected_parts_or_all(self) -> None:
        self.soak("a", "b")
        self.assert_run(self.soak("a", "--fresh"), 0, ["a"])
        self.assert_run(self.soak("a", "b"), 0, [])

        self.hook("build", "exit 1")
        self.assert_run(self.soak("--fresh"), 1, [])
        self.hook("build", "")
        self.assert_run(self.soak("a", "b"), 0, ["a", "b"])

    def test_a_damaged_line_has_not_passed(self) -> None:
        self.soak("a", "b", "c")
        a, b, c = self.ledger.read_bytes().splitlines(keepends=True)
        other_commit = b.replace(self.head.encode(), b"0" * 12)
        for damaged in [other_commit, b[:20] + b"\n", b"\xff\0\0\n", b"00000000\n"]:
            with self.subTest(damaged):
                self.ledger.write_bytes(a + damaged + c)
                run = self.soak("a", "b", "c", "--any-commit")
                self.assert_run(run, 0, ["b"])
                self.assertIn("line 2 of", run.stderr)

    def test_ctrl_c_lists_the_parts_and_the_next_run_continues(self) -> None:
        self.hook("disk_full", HANG)
        process = self.start("disk", "a")
        self.wait_for_hang()
        os.killpg(process.pid, signal.SIGINT)
        run = self.finish(process)
        self.assert_run(run, 130, ["disk", "disk_full"])
        self.assertEqual(run.listed, {DISK: ("passed", self.head), DISK_FULL: ("unfinished", "-"), "a": ("not run", "-")})

        self.hook("disk_full", "")
        self.assert_run(self.soak("disk", "a"), 0, ["disk_full", "a"])

    def test_kill_ends_the_running_part_and_the_next_run_repeats_it(self) -> None:
        self.soak("b")
        self.commit()
        self.hook("b", HANG)
        process = self.start("a", "b", "c")
        self.wait_for_hang()
        process.kill()
        self.assert_run(self.finish(process), -signal.SIGKILL, ["a", "b"])

        self.hook("b", "")
        self.assert_run(self.soak("a", "b", "c", "--any-commit"), 0, ["b", "c"])

    def test_a_second_run_is_rejected(self) -> None:
        self.hook("a", HANG)
        first = self.start("a")
        self.wait_for_hang()
        second = self.soak("b")
        first.kill()
        self.finish(first)
        self.assert_run(second, 1, [])
        self.assertIn("another run is using", second.stderr)


if __name__ == "__main__":
    unittest.main()
