#!/usr/bin/env python3
"""Compares the public items of a library with those of a release: signatures.py RELEASED.json CURRENT.json.

Both files are rustdoc's JSON, with private and hidden items. Each library becomes a set of facts on which a program can rely. This
prints the released facts that no longer hold, and exits with 1 if there are any. cargo-semver-checks sees neither types nor hidden names.
"""

import gc
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Item = dict[str, Any]

# rustdoc lists these automatic traits too, but programs cannot name them.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}

# A caller does not notice these.
IGNORED_KEYS = {"id", "has_body", "is_const", "default_unstable"}


class Library:
    """The items that a program can name, by their paths."""

    def __init__(self, file: str) -> None:
        self.crate: Item = json.loads(Path(file).read_text())
        self.items = dict(self.walk(self.item(self.crate["root"]), "crate"))
        # The path by which facts name a type of this library.
        self.names: dict[int, str] = {}

    def item(self, number: int) -> Item:
        found: Item = self.crate["index"][str(number)]
        return found

    def walk(self, item: Item, path: str) -> Iterator[tuple[str, Item]]:
        """Follows modules, re-exports, and aliases, which stand for the types that were renamed."""
        [(kind, inner)] = item["inner"].items()
        target = inner.get("type", {}).get("resolved_path") if kind == "type_alias" else None
        if kind == "use" and str(inner["id"]) in self.crate["index"]:
            yield from self.walk(self.item(inner["id"]), path)
        elif target and str(target["id"]) in self.crate["index"] and not target["args"]:
            yield from self.walk(self.item(target["id"]), path)
        elif kind == "module":
            for child in map(self.item, inner["items"]):
                use = child["inner"].get("use", {})
                if child["visibility"] == "public":
                    name = use.get("name", child["name"]) + "()" * ("function" in child["inner"])
                    yield from self.walk(child, path if use.get("is_glob") else f"{path}::{name}")
        else:
            yield path.removesuffix("()") + "()" * (kind == "function"), item

    def name(self, reference: Item) -> str:
        """The modules in which a type is defined may change, so only its crate counts."""
        path = self.crate["paths"].get(str(reference["id"]), {}).get("path") or [reference.get("path", "")]
        return self.names.get(reference["id"], f"{path[0]}::{path[-1]}")

    def plain(self, value: object) -> object:
        """Removes the numbers of items, the spelling of paths and the names of parameters."""
        if isinstance(value, list):
            return [self.plain(part) for part in value]
        if not isinstance(value, dict):
            return value
        if "path" in value and "id" in value:
            return [self.name(value), self.plain(value["args"])]
        if "is_c_variadic" in value:
            return self.plain([[kind for _, kind in value["inputs"]], value["output"]])
        return {key: self.plain(part) for key, part in value.items() if key not in IGNORED_KEYS and part}

    def text(self, *values: object) -> str:
        return json.dumps(self.plain(list(values)))

    def facts(self, path: str, item: Item) -> Iterator[str]:
        [(kind, inner)] = item["inner"].items()
        if kind == "use":
            yield f"{path} is {self.name(inner)}"
        elif kind in ("struct", "enum", "variant"):
            yield from self.facts_of_data(path, item)
        elif kind == "trait":
            yield f"{path} is a trait {self.text(inner['generics'], inner['bounds'], inner['is_unsafe'])}"
            members = [self.item(number) for number in inner["items"]]
            yield f"{path} requires only {sorted(member['name'] for member in members if is_required(member))}"
            if inner["is_dyn_compatible"]:
                yield f"{path} can be dyn"
            for member in members:
                yield from self.facts(f"{path}::{member['name']}", member)
            yield from self.facts_of_impls(path, inner["implementations"])
        elif kind in ("constant", "assoc_const"):
            yield f"{path} is a constant {self.text(inner['type'])}"
        else:
            yield f"{path} is a {kind} {self.text(None if kind == 'macro' else inner)}"
            if kind == "function" and inner["header"]["is_const"]:
                yield f"{path} is const"

    def facts_of_data(self, path: str, item: Item) -> Iterator[str]:
        [(kind, inner)] = item["inner"].items()
        shape = inner.get("kind", "enum")
        [(form, fields)] = shape.items() if isinstance(shape, dict) else [(shape, inner.get("variants", []))]
        parts = [self.item(number) for number in (fields["fields"] if isinstance(fields, dict) else fields)]
        public = [part for part in parts if kind != "struct" or part["visibility"] == "public"]
        yield f"{path} is a {kind} {self.text(inner.get('generics'))}"
        if "non_exhaustive" not in item["attrs"] and public == parts:
            yield f"{path} has the form {form}, and only {sorted(part['name'] for part in parts)}"
        for part in public:
            yield from self.facts(f"{path}::{part['name']}", part)
        yield from self.facts_of_impls(path, inner.get("impls", []))

    def facts_of_impls(self, path: str, numbers: list[int]) -> Iterator[str]:
        for block in (self.item(number)["inner"]["impl"] for number in numbers):
            trait = block["trait"]
            head = self.text(trait, block["for"], block["generics"])
            members = [self.item(number) for number in block["items"] if str(number) in self.crate["index"]]
            if not trait:
                for member in (member for member in members if member["visibility"] == "public"):
                    yield from (f"{fact} in {head}" for fact in self.facts(f"{path}::{member['name']}", member))
            elif self.is_usable(block) and trait["path"].split("::")[-1] not in UNSTABLE_TRAITS:
                types = [member["inner"] for member in members if "assoc_type" in member["inner"]]
                yield f"{path} implements {trait['path'].split('::')[-1]}: {head} {self.text(types)}"

    def is_usable(self, block: Item) -> bool:
        """False for what follows from other facts, and for an implementation with a private type or trait."""
        private = (f'"{self.item(self.crate["root"])["name"]}::', '"::')
        head = self.text(block["trait"], block["for"])
        return not block["blanket_impl"] and not block["is_negative"] and not any(mark in head for mark in private)


def is_required(member: Item) -> bool:
    [inner] = member["inner"].values()
    return not (inner.get("has_body") or inner.get("value") or "bounds" in inner and inner["type"])


def main() -> int:
    # The millions of parsed objects have no cycles, and the search for them would take most of the time.
    gc.disable()
    released, current = libraries = [Library(file) for file in sys.argv[1:3]]
    paths = sorted(released.items.keys() & current.items.keys(), key=lambda path: (len(path), path), reverse=True)
    for library in libraries:
        library.names = {library.items[path]["id"]: path for path in paths}
    old, new = ({fact for path, item in it.items.items() for fact in it.facts(path, item)} for it in libraries)
    for fact in sorted(old - new):
        print("no longer true:", fact)
    print(f"{len(old)} facts of {len(released.items)} released paths; {len(old - new)} no longer hold")
    return int(not old or bool(old - new))


if __name__ == "__main__":
    sys.exit(main())
