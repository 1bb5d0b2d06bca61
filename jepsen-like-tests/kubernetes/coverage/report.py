#!/usr/bin/env python3
"""Reports which statements of Kubernetes the comparisons reached, from a Go coverage profile."""

import argparse
import functools
import re
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
BLOCK = re.compile(r"(.+):(\d+)\.\d+,(\d+)\.\d+ (\d+) (\d+)")
FUNCTION = re.compile(r"func (?:\([^)]*\) )?(\w+)")
COMMENT = re.compile(r"(^|\s)//.*")
GENERATED = re.compile(r"generated(?!\.validations\.go)")
COMPONENT = re.compile(r"k8s\.io/(?:kubernetes/pkg/(?:controller/(?:volume/)?|scheduler/framework/(?:plugins/)?))?(\w+)")

Row = tuple[str, ...]


@dataclass(frozen=True)
class Block:
    """Statements that run together."""

    file: str
    first_line: int
    last_line: int
    statements: int
    is_reached: bool


def read_table(name: str) -> list[Row]:
    """Returns the cells of each row of a table in this folder."""
    lines = (FOLDER / name).read_text().splitlines()
    return [tuple(cell.strip() for cell in line.split(" | ")) for line in lines if line and line[0] != "#"]


@functools.cache
def find_module(name: str) -> Path:
    """Returns the folder with the source of a Go module."""
    command = ["go", "list", "-m", "-f", "{{.Dir}}", name]
    return Path(subprocess.check_output(command, cwd=FOLDER.parents[1] / "rig/peers/kubernetes", text=True).strip())


@functools.cache
def read_source(file: str) -> list[str]:
    """Returns the lines of a file that the profile names."""
    host, module, path = file.split("/", 2)
    return (find_module(f"{host}/{module}") / path).read_text().split("\n")


def find_start(block: Block) -> int:
    """Returns the line that opens the block's scope if the block is the first in it, and otherwise the block's first line."""
    lines = read_source(block.file)
    for number in range(block.first_line - 1, 0, -1):
        if code := COMMENT.sub("", lines[number - 1]).strip():
            return number if code.endswith(("{", ":")) else block.first_line
    return block.first_line


def describe_position(block: Block) -> tuple[str, str]:
    """Returns the name of the block's function, and the lines that open the scopes around the block."""
    scopes: list[str] = []
    depth = sys.maxsize
    for line in reversed(read_source(block.file)[: find_start(block)]):
        indent = len(line) - len(line.lstrip("\t"))
        if line.strip() and indent < depth:
            depth = indent
            scopes.append(line.strip())
        if function := FUNCTION.match(line):
            return function[1], "\n".join(scopes)
    return "", ""


def read_profile(path: Path) -> list[Block]:
    """Reads the output of `go tool covdata textfmt`, without generated code other than validation."""
    matches = (BLOCK.fullmatch(line) for line in path.read_text().splitlines() if not GENERATED.search(line))
    return [Block(it[1], int(it[2]), int(it[3]), int(it[4]), it[5] != "0") for it in matches if it]


def find_exclusion(block: Block, exclusions: list[Row]) -> Row | None:
    """Returns the first row that matches a block."""
    function, scopes = describe_position(block)
    for row in exclusions:
        files, functions, condition, _reason = row
        if re.search(files, block.file) and re.fullmatch(functions, function) and re.search(condition, scopes):
            return row
    return None


def print_blocks(blocks: list[Block]) -> None:
    """Prints the start of each block under the name of its file and function."""
    heading = ""
    for block in blocks:
        if (current := f"{block.file} {describe_position(block)[0]}") != heading:
            print(heading := current)
        start = find_start(block)
        lines = read_source(block.file)[start - 1 : min(block.last_line, start + 1)]
        print(f"  {start}: {' '.join(line.strip() for line in lines)[:200]}")


def print_components(blocks: list[Block]) -> None:
    """Prints the coverage of each controller and scheduler plugin."""
    reached: Counter[str] = Counter()
    totals: Counter[str] = Counter()
    for block in blocks:
        if block.statements and (name := COMPONENT.match(block.file)):
            totals[name[1]] += block.statements
            reached[name[1]] += block.statements * block.is_reached
    for component, total in totals.items():
        print(f"  {component}: {100 * reached[component] / total:.0f} % of {total}")


def main() -> int:
    """Prints the coverage of each area, and fails if it has fallen or an exclusion is not used."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("profile", type=Path)
    parser.add_argument("--list", metavar="REGEX", help="list the unreached statements of the files that match")
    parser.add_argument("--controllers", action="store_true", help="the profile is of the controllers and the scheduler")
    arguments = parser.parse_args()
    blocks = read_profile(arguments.profile)
    areas = [row for row in read_table("areas.txt") if ("components" in row[3]) == arguments.controllers]
    listed: set[Row] = set()
    excluded: Counter[Row] = Counter()
    results: list[bool] = []
    for area, goal, floor, lists, pattern in areas:
        exclusions = [row for name in lists.split() for row in read_table(f"unreachable/{name}.txt")]
        listed.update(exclusions)
        files = {file for file in {block.file for block in blocks} if re.search(pattern, file)}
        own = [block for block in blocks if block.file in files]
        blocks = [block for block in blocks if block.file not in files]
        reached = sum(block.statements for block in own if block.is_reached)
        missed: list[Block] = []
        for block in own:
            if block.is_reached or not block.statements:
                continue
            if (row := find_exclusion(block, exclusions)) is None:
                missed.append(block)
            else:
                excluded[row] += block.statements
        if arguments.list:
            print_blocks([block for block in missed if re.search(arguments.list, block.file)])
        total, whole = reached + sum(it.statements for it in missed), sum(it.statements for it in own)
        percent = 100 * reached / max(total, 1)
        print(f"{area}: {percent:.1f} % ({reached} of {total}; {whole - total} left out; goal {goal} %, floor {floor} %)")
        if arguments.controllers:
            print_components([block for block in own if block.is_reached] + missed)
        results.append(percent >= float(floor))
    unused = [row for row in sorted(listed) if not excluded[row]]
    for cells in unused:
        print("unreachable/ has a row that leaves nothing out:", " | ".join(cells))
    results.append(not unused)
    print(f"suite coverage: {results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
