#!/usr/bin/env python3
"""Reads line counts in LCOV's format, prints the share of each module that ran, and lists the other lines in a file."""

import itertools
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
FOLDERS = (Path("raft/src"), Path("server/src/member"), Path("server/src/api/services"))


def read_counts(lines: Iterable[str]) -> dict[Path, dict[int, bool]]:
    """Returns, for each file, whether each of its lines of code ran."""
    files: dict[Path, dict[int, bool]] = {}
    current: dict[int, bool] = {}
    for line in lines:
        tag, _, rest = line.strip().partition(":")
        if tag == "SF":
            current = files.setdefault(ROOT / rest, {})
        elif tag == "DA":
            number, count = rest.split(",")[:2]
            current[int(number)] = int(count) > 0
    return files


def list_unreached(file: Path, has_run: dict[int, bool]) -> Iterator[str]:
    """Yields each run of lines that never ran, with the text of its first line."""
    source = file.read_text().splitlines()
    for is_reached, group in itertools.groupby(sorted(has_run), has_run.get):
        numbers = list(group)
        if not is_reached:
            yield f"{file.relative_to(ROOT)}:{numbers[0]}-{numbers[-1]}: {source[numbers[0] - 1].strip()}\n"


def main() -> None:
    listing = Path(sys.argv[1])
    files = read_counts(sys.stdin)
    unreached: list[str] = []
    for folder in FOLDERS:
        total: Counter[str] = Counter()
        reached: Counter[str] = Counter()
        for file in sorted(file for file in files if file.is_relative_to(ROOT / folder)):
            module = Path(file.relative_to(ROOT / folder).parts[0]).stem
            total[module] += len(files[file])
            reached[module] += sum(files[file].values())
            unreached += list_unreached(file, files[file])
        if reached.total() == 0:
            sys.exit(f"no line of {folder} was counted")
        print(f"{folder}: {reached.total()} of {total.total()} lines ran ({reached.total() / total.total():.0%})")
        for module, count in total.items():
            print(f"  {module:<20} {reached[module]:>5} of {count:>5}")
    listing.write_text("".join(unreached))
    print(f"{listing} lists the lines that never ran")


if __name__ == "__main__":
    main()
