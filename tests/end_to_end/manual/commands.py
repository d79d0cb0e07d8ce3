#!/usr/bin/env python3
"""Usage: commands.py DIR

Renders docs/reference/commands.md, below its marker, from the `--help` of the programs in DIR.
Fails if the page differs. With UPDATE_DOCS=1 it rewrites the page instead.
"""

import difflib
import os
import re
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/commands.md"
MARKER = "<!-- The rest is generated from --help: see CONTRIBUTING.md. -->\n"
# A heading of the help begins a paragraph, and indented lines follow it.
HEADING = re.compile(r"\n\n(\S.*):\n(?=  )")
# Descriptions and their continuation lines are indented further than this.
ENTRY = re.compile(r"^(?:  (?=\S)| {6}(?=--))", re.MULTILINE)
# A flag that at least this many commands declare is described once.
SHARED_BY = 3


@dataclass
class Command:
    words: list
    about: list  # paragraphs
    usage: list  # lines
    flags: list  # (syntax, description), without those of its parent
    has_settings: bool


def unwrapped(text):
    return " ".join(text.split())


def entries(section):
    for entry in ENTRY.split(section)[1:]:
        name, description = re.split(r"  |\n", entry + "\n", maxsplit=1)
        description = re.sub(r"\n +- (\S+): +(.*)", r" `\1` (\2)", description)
        description = re.sub(r"\.?\n *\n +(?=[A-Z])", ". ", description)
        yield name, unwrapped(description).replace("=]", "]")


def walk(directory, words, inherited=()):
    """Yields a command and all its subcommands."""
    # The help shows the values of environment variables.
    arguments = [directory / words[0], *words[1:], "--help"]
    text = subprocess.check_output(arguments, env={}, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, text=True)
    about, rest = text.split("Usage: ", 1)
    usage, *sections = HEADING.split(rest)
    flags = []
    children = []
    for heading, section in zip(sections[::2], sections[1::2]):
        section, *remarks = re.split(r"\n\n(?=\S)", section)
        about += "\n\n".join(["", *remarks])
        if heading.startswith("Example"):
            continue
        for name, description in entries(section):
            if name[0] in "-<[":
                flags.append((name, description))
            elif name != "help":
                children.append(name)
    has_settings = any("TRIREME_CONFIG" in description for _, description in flags)
    own = [flag for flag in flags if flag not in inherited and flag[0] not in ("-h, --help", "-V, --version")]
    paragraphs = [unwrapped(part) for part in about.split("\n\n") if part.strip() and not part.startswith("Example")]
    yield Command(words, paragraphs, [line.strip() for line in usage.splitlines()], [] if has_settings else own, has_settings)
    for child in children:
        yield from walk(directory, [*words, child], flags)


def markdown(text):
    """Escapes plain text outside its backticks."""
    parts = text.split("`")
    parts[::2] = [re.sub(r"([<*~])", r"\\\1", part) for part in parts[::2]]
    return "`".join(parts)


def table(flags):
    rows = [(f"`{name}`", markdown(description)) for name, description in flags]
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in rows]
    return "\n".join(["| Argument | Meaning |", "|---|---|", *lines])


def shared_flags(commands):
    """Of flags with the same syntax, only the most frequent is shared, so that its name is unambiguous."""
    counts = Counter(flag for command in commands for flag in command.flags if flag[0].startswith("-"))
    shared = {}
    for (name, description), count in counts.most_common():
        if count >= SHARED_BY:
            shared.setdefault(long_name(name), (name, description))
    return [flag for _, flag in sorted(shared.items())]


def long_name(syntax):
    return re.search(r"--[\w-]+", syntax)[0]


def blocks(commands):
    shared = shared_flags(commands)
    for command in commands:
        yield "#" * (len(command.words) + 1) + " " + " ".join(command.words)
        yield " ".join(markdown(paragraph).rstrip(".") + "." for paragraph in command.about)
        has_operands = any(re.search(r"[<\[](?!OPTIONS|COMMAND)", line) for line in command.usage)
        if has_operands:
            yield "Usage: " + " or ".join(f"`{line}`" for line in command.usage)
        if command.has_settings:
            yield "Its flags are `--config FILE` and its [settings](settings.md)."
        if own := [flag for flag in command.flags if flag not in shared]:
            yield table(own)
        if names := [f"`{long_name(flag[0])}`" for flag in command.flags if flag in shared]:
            yield f"[Shared flags](#shared-flags): {', '.join(names)}."
    yield "## Shared flags"
    yield table(shared)


def main(directory):
    commands = [command for program in ("trireme", "trireme-chaos") for command in walk(directory, [program])]
    page = PAGE.read_text(encoding="utf-8")
    rendered = page[: page.index(MARKER)] + MARKER + "".join(f"\n{block}\n" for block in blocks(commands))
    if "UPDATE_DOCS" in os.environ:
        PAGE.write_text(rendered, encoding="utf-8")
    elif rendered != page:
        sys.stderr.writelines(difflib.unified_diff(page.splitlines(True), rendered.splitlines(True), "page", "--help", n=0))
        sys.exit("docs/reference/commands.md differs: edit the help, and run this test with UPDATE_DOCS=1")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
