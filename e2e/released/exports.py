"""Checks that Rust code written for the newest release still compiles: every statement in exports.txt must hold.

The statements come from rustdoc's JSON output for the workspace's libraries, with the features of its tests. They are
compared as text, so a renamed type parameter or a relaxed bound is reported too. Behaviour and the values of constants
are not compared.
"""

import argparse
import json
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from rust_syntax import Syntax, tagged

HERE = Path(__file__).resolve().parent
FORMAT_VERSION = 57
# The other automatic traits are unstable or only advisory.
AUTO_TRAITS = {"Send", "Sync", "Unpin"}
UNSTABLE_TRAITS = {"StructuralPartialEq", "TrivialClone"}
PRELUDE = {"Box", "Clone", "Copy", "Debug", "Default", "Eq", "From", "Hash", "Into", "Option", "Ord", "PartialEq"}
PRELUDE |= {"PartialOrd", "String", "Vec", *AUTO_TRAITS}
UNEXPORTED = "(unexported) "
REEXPORT, REQUIRES = "re-exports ", "requires only"

# An item's kind and the path of its definition, which are the same in every crate's documentation.
Key = tuple[str, ...]
# The statements about each path.
Exports = dict[str, set[str]]


class Crate:
    def __init__(self, file: Path) -> None:
        self._json = json.loads(file.read_text())
        if (version := self._json["format_version"]) != FORMAT_VERSION:
            sys.exit(f"{file} has format {version}; adapt {__file__}, which reads format {FORMAT_VERSION}")
        self.items: dict[int, Any] = {it["id"]: it for it in self._json["index"].values() if it["crate_id"] == 0}
        self.name, self.root = file.stem, self.items[self._json["root"]]

    def key(self, number: int) -> Key:
        entry = self._json["paths"].get(str(number))
        return (entry["kind"], *entry["path"]) if entry else ("unlisted", self.name, str(number))


class Workspace:
    """An item with several paths is described under its released one, so that it can move behind a re-export."""

    def __init__(self, crates: list[Crate], released: Exports) -> None:
        self._crates = {crate.name: crate for crate in crates}
        self._items = {crate.key(number): (crate, item) for crate in crates for number, item in crate.items.items()}
        self._paths: dict[Key, set[str]] = defaultdict(set)
        for crate in crates:
            self._visit(crate.key(crate.root["id"]), crate.name, ())
        defined = {path for path, facts in released.items() if not all(it.startswith(REEXPORT) for it in facts)}
        self._names = {
            key: min(paths, key=lambda it: (it not in defined, it.split("::")[0] != key[1], it.count("::"), it))
            for key, paths in self._paths.items()
            if key in self._items
        }

    def exports(self) -> Exports:
        exports: Exports = defaultdict(set)
        for path, fact in self._statements():
            exports[path].add(fact)
        return dict(exports)

    def _visit(self, key: Key, path: str, parents: tuple[Key, ...]) -> None:
        self._paths[key].add(path)
        if key[0] == "module" and key in self._items and key not in parents:
            for name, child in self._children(key, ()):
                self._visit(child, f"{path}::{name}", (*parents, key))

    def _children(self, key: Key, globs: tuple[Key, ...]) -> list[tuple[str, Key]]:
        if key not in self._items:
            return [("*", key)]
        crate, parent = self._items[key]
        kind, inner = tagged(parent["inner"])
        named, globbed = [], []
        for number in inner["variants" if kind == "enum" else "items"]:
            item = crate.items[number]
            if not (use := item["inner"].get("use")):
                named.append((item["name"], crate.key(number)))
            elif not use["is_glob"]:
                named.append((use["name"], crate.key(use["id"])))
            elif key not in globs:
                globbed += self._children(crate.key(use["id"]), (*globs, key))
        return named + [(name, child) for name, child in globbed if name not in dict(named)]

    def _name(self, key: Key) -> str:
        if key in self._names:
            return self._names[key]
        if key[1] in self._crates:
            return UNEXPORTED + (key[-1] if key[0] != "unlisted" else "")
        if key[1] in ("std", "core", "alloc"):
            # The modules between these two are private, and change with the toolchain.
            return key[-1] if key[-1] in PRELUDE else f"{key[2]}::{key[-1]}"
        return "::".join(key[1:])

    def _syntax(self, crate: Crate) -> Syntax:
        return Syntax(lambda number: self._name(crate.key(number)))

    def _statements(self) -> Iterator[tuple[str, str]]:
        for key, paths in self._paths.items():
            name = self._name(key)
            yield from ((path, REEXPORT + name) for path in paths - {name})
            if key in self._items:
                crate, item = self._items[key]
                yield from describe(crate, self._syntax(crate), name, item)
        for crate in self._crates.values():
            for item in crate.items.values():
                if (block := item["inner"].get("impl")) and block["trait"]:
                    yield from describe_trait_impl(crate, self._syntax(crate), block)


def describe(crate: Crate, syntax: Syntax, path: str, item: Any) -> Iterator[tuple[str, str]]:
    kind, inner = tagged(item["inner"])
    yield path, syntax.declaration(kind, inner)
    numbers, is_complete = members_of(kind, inner)
    members = [crate.items[number] for number in numbers]
    for member in members:
        yield from describe(crate, syntax, path + ("::" if kind in ("enum", "trait") else ".") + member["name"], member)
    if is_complete and "non_exhaustive" not in item["attrs"]:
        yield path, " ".join(["exhaustive", *sorted(member["name"] for member in members)])
        if kind == "struct":
            yield path, tagged(inner["kind"])[0]
    if kind == "function" and inner["header"]["is_const"]:
        yield path, "const"
    if kind == "trait":
        yield path, " ".join([REQUIRES, *sorted(member["name"] for member in members if is_required(member))])
        if inner["is_dyn_compatible"]:
            yield path, "dyn-compatible"
    if kind in ("struct", "enum", "union"):
        blocks = [crate.items[number]["inner"]["impl"] for number in inner["impls"] if number in crate.items]
        for block in (it for it in blocks if not it["trait"]):
            owner, generics = syntax.type(block["for"]), syntax.generics(block["generics"])
            for member in (crate.items[number] for number in block["items"]):
                for name, fact in describe(crate, syntax.within(owner), f"{owner}::{member['name']}", member):
                    yield name, fact + (f" in impl{generics}" if generics else "")


def members_of(kind: str, inner: Any) -> tuple[list[int], bool]:
    """The public fields, variants or trait items, and whether a pattern can list all of them."""
    if kind == "enum":
        return inner["variants"], not inner["has_stripped_variants"]
    if kind in ("trait", "union"):
        return inner["items" if kind == "trait" else "fields"], False
    if kind not in ("struct", "variant"):
        return [], False
    shape, fields = tagged(inner["kind"])
    if shape == "tuple":
        return [field for field in fields if field is not None], None not in fields
    return (fields["fields"], not fields["has_stripped_fields"]) if fields else ([], True)


def is_required(member: Any) -> bool:
    kind, inner = tagged(member["inner"])
    return not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]


def describe_trait_impl(crate: Crate, syntax: Syntax, block: Any) -> Iterator[tuple[str, str]]:
    name = crate.key(block["trait"]["id"])[-1]
    is_ignored = name in UNSTABLE_TRAITS or (block["is_synthetic"] and name not in AUTO_TRAITS)
    if is_ignored or block["blanket_impl"] or block["is_negative"]:
        return
    owner, fact = syntax.type(block["for"]), f"impl{syntax.generics(block['generics'])} {syntax.path(block['trait'])}"
    if UNEXPORTED not in owner + fact:
        yield owner, fact
        for member in (crate.items[number] for number in block["items"]):
            if associated := member["inner"].get("assoc_type"):
                yield owner, f"{fact} with {member['name']} = {syntax.type(associated['type'])}"


def document(root: Path) -> list[Crate]:
    cargo = os.environ.get("CARGO", "cargo")
    settings = {"RUSTDOC": str(HERE / "rustdoc"), "RUSTDOCFLAGS": "-Zunstable-options --output-format=json"}
    # --examples enables the features of dev-dependencies, so that the dependencies checked by Clippy are reused.
    command = [cargo, "doc", "--workspace", "--lib", "--examples", "--no-deps", "--locked", "--quiet"]
    subprocess.run(command, cwd=root, env=os.environ | settings, check=True)
    metadata = json.loads(subprocess.check_output([cargo, "metadata", "--no-deps", "--format-version=1"], cwd=root))
    names = [it["name"] for package in metadata["packages"] for it in package["targets"] if "lib" in it["kind"]]
    return [Crate(Path(metadata["target_directory"], "doc", f"{name}.json")) for name in names]


def holds(fact: str, current: set[str]) -> bool:
    if fact.startswith(REQUIRES):
        return any(it.startswith(REQUIRES) and set(it.split()) <= set(fact.split()) for it in current)
    return fact in current


def joined(facts: Iterable[str]) -> str:
    return " | ".join(sorted(facts))


def breaks(released: Exports, current: Exports) -> Iterator[str]:
    for path, facts in released.items():
        if path not in current:
            yield f"{path} is no longer exported"
        elif broken := [fact for fact in facts if not holds(fact, current[path])]:
            yield f"{path} changed\n  released: {joined(broken)}\n  now:      {joined(current[path] - facts) or '-'}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--root", type=Path, default=HERE.parents[1], help="the Cargo workspace")
    parser.add_argument("--list", type=Path, default=HERE / "exports.txt", help="the released items")
    parser.add_argument("--record", action="store_true", help="if nothing broke, list the current items, for a release")
    arguments = parser.parse_args()
    lines = (line.split(" | ") for line in arguments.list.read_text().splitlines())
    released = {path: set(facts) for path, *facts in lines}
    if not released and not arguments.record:
        parser.error(f"{arguments.list} is empty")
    current = Workspace(document(arguments.root), released).exports()
    broken = list(breaks(released, current))
    if broken:
        print(*broken, "Restore these items, and add new ones beside them.", sep="\n", file=sys.stderr)
    elif arguments.record:
        arguments.list.write_text("".join(f"{path} | {joined(current[path])}\n" for path in sorted(current)))
    print(f"exports: {len(released) - len(broken)} passed, {len(broken)} failed")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
