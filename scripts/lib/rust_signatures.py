"""Writes the types, bounds and signatures of rustdoc's JSON as Rust. An unknown form is an error, so nothing is left out silently."""

from collections.abc import Callable, Iterable
from typing import Any

Json = Any


def enclosed(opening: str, parts: Iterable[str], closing: str = "") -> str:
    """A list with commas, or nothing at all if it is empty."""
    text = ", ".join(parts)
    return text and f"{opening}{text}{closing}"


class Signatures:
    def __init__(self, name_of: Callable[[Json], str]) -> None:
        """`name_of` gives the name of the type or trait to which a path refers."""
        self.name_of = name_of

    def function(self, function: Json) -> str:
        """Leaves out the names of the parameters, on which no caller depends."""
        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if function["header"][f"is_{word}"])
        inputs = ", ".join(("self: " if name == "self" else "") + self.type(type_) for name, type_ in function["sig"]["inputs"])
        generics = function.get("generics") or {"params": function["generic_params"], "where_predicates": []}
        return f"{qualifiers}fn{self.parameters(generics)}({inputs}){self.output(function['sig']['output'])}{self.where(generics)}"

    def output(self, type_: Json) -> str:
        return f" -> {self.type(type_)}" if type_ else ""

    def type(self, type_: Json) -> str:
        match type_:
            case {"primitive": str(name)} | {"generic": str(name)}:
                return name
            case {"resolved_path": path}:
                return self.path(path)
            case {"tuple": parts}:
                return f"({', '.join(map(self.type, parts))})"
            case {"slice": element}:
                return f"[{self.type(element)}]"
            case {"array": {"type": element, "len": length}}:
                return f"[{self.type(element)}; {length}]"
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": is_mutable, "type": target}}:
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' if is_mutable else ''}{self.type(target)}"
            case {"raw_pointer": {"is_mutable": is_mutable, "type": target}}:
                return f"*{'mut' if is_mutable else 'const'} {self.type(target)}"
            case {"impl_trait": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"dyn_trait": {"traits": traits, "lifetime": lifetime}}:
                return "dyn " + " + ".join(sorted(self.path(each["trait"]) for each in traits) + ([lifetime] if lifetime else []))
            case {"function_pointer": function}:
                return self.function(function)
            case {"qualified_path": {"self_type": owner, "name": name, "args": arguments}}:
                return f"{self.type(owner)}::{name}{self.arguments(arguments)}"
        raise ValueError(f"unknown type: {type_}")

    def path(self, path: Json) -> str:
        return self.name_of(path) + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        match arguments:
            case None:
                return ""
            case {"angle_bracketed": {"args": plain, "constraints": constraints}}:
                return enclosed("<", map(self.argument, plain + constraints), ">")
            case {"parenthesized": {"inputs": inputs, "output": output}}:
                return f"({', '.join(map(self.type, inputs))}){self.output(output)}"
        raise ValueError(f"unknown arguments: {arguments}")

    def argument(self, argument: Json) -> str:
        match argument:
            case {"lifetime": str(text)} | {"const": {"expr": str(text)}} | {"param": str(text)}:
                return text
            case {"type": type_}:
                return self.type(type_)
            case {"name": name, "binding": {"equality": value}}:
                return f"{name} = {self.argument(value)}"
            case {"name": name, "binding": {"constraint": bounds}}:
                return f"{name}: {self.bounds(bounds)}"
        raise ValueError(f"unknown argument: {argument}")

    def bounds(self, bounds: Json, prefix: str = "") -> str:
        return prefix + " + ".join(sorted(map(self.bound, bounds))) if bounds else ""

    def bound(self, bound: Json) -> str:
        match bound:
            case {"trait_bound": {"trait": trait, "modifier": modifier}}:
                return ("?" if modifier == "maybe" else "") + self.path(trait)
            case {"outlives": str(lifetime)} | str(lifetime):
                return lifetime
            case {"use": captured}:
                return f"use<{', '.join(map(self.argument, captured))}>"
        raise ValueError(f"unknown bound: {bound}")

    def generics(self, generics: Json) -> str:
        return self.parameters(generics) + self.where(generics)

    def parameters(self, generics: Json) -> str:
        # A synthetic parameter repeats an `impl Trait` of the inputs.
        written = [each for each in generics["params"] if not each["kind"].get("type", {}).get("is_synthetic")]
        return enclosed("<", (each["name"] + self.parameter(each["kind"]) for each in written), ">")

    def parameter(self, kind: Json) -> str:
        match kind:
            case {"lifetime": {"outlives": bounds}}:
                return self.bounds(bounds, ": ")
            case {"type": {"bounds": bounds, "default": default}}:
                return self.bounds(bounds, ": ") + (f" = {self.type(default)}" if default else "")
            case {"const": {"type": type_, "default": default}}:
                return f": const {self.type(type_)}" + (f" = {default}" if default else "")
        raise ValueError(f"unknown parameter: {kind}")

    def where(self, generics: Json) -> str:
        return enclosed(" where ", sorted(map(self.predicate, generics["where_predicates"])))

    def predicate(self, predicate: Json) -> str:
        match predicate:
            case {"bound_predicate": {"type": type_, "bounds": bounds}}:
                return f"{self.type(type_)}: {self.bounds(bounds)}"
            case {"lifetime_predicate": {"lifetime": lifetime, "outlives": bounds}}:
                return f"{lifetime}: {self.bounds(bounds)}"
        raise ValueError(f"unknown predicate: {predicate}")
