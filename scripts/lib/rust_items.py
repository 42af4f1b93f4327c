"""Turns rustdoc's JSON of a workspace into promises: lines that each state one fact on which a user of the crates can rely.

An item is offered if a path without `#[doc(hidden)]` leads to it. Lines name items by such paths, never by the place of their
definition, so an item can move to another module or crate behind a re-export. A breaking change removes a line: a struct that
users can construct, an exhaustive enum and a trait each have one line with all the members that a user must name.
"""

import json
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from lib.rust_signatures import Json, Signatures, enclosed

# No stable program can name these, and they come and go with the compiler.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# Several modules of the standard library have an item of these names.
AMBIGUOUS_NAMES = {"Drain", "Error", "IntoIter", "Iter", "Ordering", "Result", "SocketAddr", "Write"}
# Users reach the items of these crates only through the re-exports of other crates.
INNER_CRATES = {"ringfort_client", "ringfort_cluster", "ringfort_engine"}
UNOFFERED = "unoffered::"
REEXPORT = " is a re-export of "


class ItemId(NamedTuple):
    crate: str
    number: int


def is_offered(item: Json) -> bool:
    return item["visibility"] in ("public", "default") and {"other": "#[doc(hidden)]"} not in item["attrs"]


def is_exhaustive(item: Json) -> bool:
    return "non_exhaustive" not in item["attrs"]


class Workspace:
    def __init__(self, files: Iterable[Path], listed: set[str]) -> None:
        """An item with several paths keeps the one under which the lines `listed` describe it."""
        self.crates = {file.stem: json.loads(file.read_text()) for file in files}
        self.definitions = {
            (summary["kind"], *summary["path"]): ItemId(name, int(number))
            for name, crate in self.crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        self.paths: dict[ItemId, list[str]] = {}
        for name, crate in self.crates.items():
            if name not in INNER_CRATES:
                self.visit(ItemId(name, crate["root"]), name)
        described = {line.split()[0] for line in listed if REEXPORT not in line}
        for (home, _), paths in self.paths.items():
            paths[:] = sorted(set(paths), key=lambda path: (path not in described, not path.startswith(f"{home}::"), len(path), path))

    def promises(self) -> set[str]:
        lines: set[str] = set()
        for (crate, number), (path, *others) in self.paths.items():
            item = self.item(crate, number)
            if item is None:
                lines.update(f"{each}{REEXPORT}{self.foreign_name(crate, number)}" for each in [path, *others])
            elif "module" in item["inner"]:
                lines.update(f"{each} mod" for each in [path, *others])
            else:
                lines.update(self.describe(crate, item, path), (f"{other}{REEXPORT}{path}" for other in others))
        for crate, content in self.crates.items():
            for item in content["index"].values():
                if "impl" in item["inner"] and item["crate_id"] == 0 and is_offered(item):
                    lines.update(self.describe_impl(crate, item["inner"]["impl"]))
        return lines

    def item(self, crate: str, number: int | None) -> Json:
        """None for a private item, and for one of another crate."""
        item = self.crates[crate]["index"].get(str(number))
        return item if item and item["crate_id"] == 0 else None

    def offered(self, crate: str, numbers: list[int | None]) -> list[Json]:
        return [item for number in numbers if (item := self.item(crate, number)) and is_offered(item)]

    def resolve(self, crate: str, number: int) -> ItemId:
        """Follows a reference into the crate of the workspace that defines the item, if there is one."""
        summary = self.crates[crate]["paths"].get(str(number), {"kind": None, "path": []})
        return self.definitions.get((summary["kind"], *summary["path"]), ItemId(crate, number))

    def visit(self, item_id: ItemId, path: str, is_glob: bool = False) -> None:
        """Records the path of an item and of all that it exports."""
        item = self.item(*item_id)
        if item and not is_glob and not is_offered(item):
            return
        if not is_glob:
            self.paths.setdefault(item_id, []).append(path)
        match item and item["inner"], is_glob:
            case ({"module": {"items": numbers}}, _) | ({"enum": {"variants": numbers}}, True):
                for child in self.offered(item_id.crate, numbers):
                    if use := child["inner"].get("use"):
                        target = self.resolve(item_id.crate, use["id"])
                        self.visit(target, path if use["is_glob"] else f"{path}::{use['name']}", use["is_glob"])
                    elif child["name"]:
                        self.visit(ItemId(item_id.crate, child["id"]), f"{path}::{child['name']}")
            case _, True:
                raise ValueError(f"{path} re-exports all items of something that is not documented")

    def name_of(self, crate: str, reference: Json) -> str:
        item_id = self.resolve(crate, reference["id"])
        if item_id in self.paths and self.item(*item_id):
            return self.paths[item_id][0]
        summary = self.crates[crate]["paths"].get(str(reference["id"]))
        if summary is None or summary["path"][0] in self.crates:
            return f"{UNOFFERED}{reference['path'].split('::')[-1]}"
        return self.foreign_name(crate, reference["id"])

    def foreign_name(self, crate: str, number: int) -> str:
        """Leaves out inner modules, which are mostly private and change with a dependency's version."""
        path: list[str] = self.crates[crate]["paths"][str(number)]["path"]
        if path[0] not in ("alloc", "core", "std"):
            return f"{path[0]}::{path[-1]}"
        return f"{path[1]}::{path[-1]}" if path[-1] in AMBIGUOUS_NAMES and path[1] != "result" else path[-1]

    def describe(self, crate: str, item: Json, path: str) -> Iterator[str]:
        write = Signatures(partial(self.name_of, crate))
        ((kind, inner),) = item["inner"].items()
        match kind:
            case "function":
                yield f"{path} {write.function(inner)}"
                if inner["header"]["is_const"]:
                    yield f"{path} is const"
            case "constant" | "assoc_const":
                yield f"{path} const: {write.type(inner['type'])}"
            case "static":
                yield f"{path} static{' mut' if inner['is_mutable'] else ''}: {write.type(inner['type'])}"
            case "type_alias" | "assoc_type":
                value = f" = {write.type(inner['type'])}" if inner["type"] else ""
                yield f"{path} type{write.generics(inner['generics'])}{write.bounds(inner.get('bounds'), ': ')}{value}"
            case "macro":
                yield f"{path} macro"
            case "struct_field":
                yield f"{path} field: {write.type(inner)}"
            case "struct":
                yield f"{path} struct{write.generics(inner['generics'])}"
                yield from self.describe_fields(crate, item, inner["kind"], path)
            case "variant":
                yield f"{path} variant" + (f" = {inner['discriminant']['value']}" if inner["discriminant"] else "")
                yield from self.describe_fields(crate, item, inner["kind"], path)
            case "enum":
                yield f"{path} enum{write.generics(inner['generics'])}"
                yield from self.describe_members(crate, inner["variants"], path)
                if is_exhaustive(item):
                    # A hidden variant breaks a `match` too. The order decides casts and derived comparisons.
                    yield f"{path} has only the variants {', '.join(self.item(crate, each)['name'] for each in inner['variants'])}"
            case "trait":
                keyword = "unsafe trait" if inner["is_unsafe"] else "trait"
                yield f"{path} {keyword}{write.generics(inner['generics'])}{write.bounds(inner['bounds'], ': ')}"
                yield from self.describe_members(crate, inner["items"], path)
                yield f"{path} requires only {{{', '.join(sorted(self.required_members(crate, inner)))}}}"
                if inner["is_dyn_compatible"]:
                    yield f"{path} is dyn compatible"
            case _:
                raise ValueError(f"{path} is of the unknown kind {kind}")

    def describe_members(self, crate: str, numbers: list[int | None], path: str) -> Iterator[str]:
        for member in self.offered(crate, numbers):
            yield from self.describe(crate, member, f"{path}::{member['name']}")

    def required_members(self, crate: str, trait: Json) -> Iterator[str]:
        for member in (self.item(crate, number) for number in trait["items"]):
            match member["inner"]:
                case {"function": {"has_body": False}} | {"assoc_const": {"value": None}} | {"assoc_type": {"type": None}}:
                    yield member["name"]

    def describe_fields(self, crate: str, item: Json, shape: Json, path: str) -> Iterator[str]:
        match shape:
            case {"tuple": numbers}:
                has_private_fields, form = None in numbers, f"from a tuple of {len(numbers)}"
            case {"plain": fields} | {"struct": fields}:
                numbers, has_private_fields = fields["fields"], fields["has_stripped_fields"]
                form = f"from {{{', '.join(sorted(self.item(crate, number)['name'] for number in numbers))}}}"
            case _:
                numbers, has_private_fields, form = [], False, "without fields"
        yield from self.describe_members(crate, numbers, path)
        if is_exhaustive(item) and not has_private_fields:
            yield f"{path} is built {form}"

    def describe_impl(self, crate: str, impl: Json) -> Iterator[str]:
        if impl["blanket_impl"] or impl["is_negative"]:
            return
        write = Signatures(partial(self.name_of, crate))
        owner, trait = write.type(impl["for"]), write.path(impl["trait"]) if impl["trait"] else ""
        if UNOFFERED in owner + trait or trait in UNSTABLE_TRAITS:
            return
        generics = write.generics(impl["generics"])
        condition = generics and f", for {generics.strip()}"
        if trait:
            members = [(each["name"], each["inner"].get("assoc_type")) for each in self.offered(crate, impl["items"])]
            types = sorted(f"{name} = {write.type(inner['type'])}" for name, inner in members if inner)
            yield f"{owner} impl {trait}{enclosed(' {', types, '}')}{condition}"
        else:
            yield from (line + condition for line in self.describe_members(crate, impl["items"], owner))
