"""Writes the declarations and types of rustdoc's JSON output as Rust-like text, without the names of arguments."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any


def tagged(value: Any) -> tuple[str, Any]:
    """The variant and the contents of a serialised enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    return f"<{text}>" if (text := ", ".join(parts)) else ""


def bounded(subject: str, bounds: Iterable[str]) -> str:
    return f"{subject}: {text}" if (text := " + ".join(sorted(set(bounds)))) else subject


@dataclass(frozen=True)
class Syntax:
    # Gives the path of an item's ID.
    name: Callable[[int], str]
    # The type that is written as `Self`.
    owner: str = ""

    def within(self, owner: str) -> "Syntax":
        return Syntax(self.name, owner)

    def declaration(self, kind: str, inner: Any) -> str:
        match kind:
            case "module" | "macro":
                return kind
            case "struct" | "enum" | "union":
                return kind + self.generics(inner["generics"])
            case "struct_field":
                return self.type(inner)
            case "variant":
                value = f" = {inner['discriminant']['value']}" if inner["discriminant"] else ""
                return f"{tagged(inner['kind'])[0]} variant{value}"
            case "function":
                return self._function(inner, self.generics(inner["generics"]))
            case "constant" | "assoc_const":
                return f"const {self.type(inner['type'])}"
            case "static":
                return f"static {'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "type_alias":
                return f"type{self.generics(inner['generics'])} = {self.type(inner['type'])}"
            case "trait" | "assoc_type":
                head = ("unsafe " if inner.get("is_unsafe") else "") + kind + self.generics(inner["generics"])
                return bounded(head, self._bounds(inner["bounds"]))
        raise ValueError(f"unknown kind of item: {kind}")

    def type(self, value: Any) -> str:
        kind, inner = tagged(value)
        match kind:
            case "primitive" | "generic":
                return str(inner)
            case "resolved_path":
                return "Self" if (path := self.path(inner)) == self.owner else path
            case "tuple":
                return f"({', '.join(map(self.type, inner))})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref" | "raw_pointer":
                sign = "*" if kind == "raw_pointer" else f"&{inner['lifetime']} " if inner["lifetime"] else "&"
                return f"{sign}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "impl_trait":
                return "impl " + " + ".join(self._bounds(inner))
            case "dyn_trait":
                traits = sorted(self.path(it["trait"]) for it in inner["traits"])
                return "dyn " + " + ".join(filter(None, [*traits, inner["lifetime"]]))
            case "function_pointer":
                return self._function(inner, "")
            case "qualified_path":
                trait = f" as {self.path(inner['trait'])}" if inner["trait"] else ""
                return f"<{self.type(inner['self_type'])}{trait}>::{inner['name']}{self._arguments(inner['args'])}"
        raise ValueError(f"unknown kind of type: {kind}")

    def path(self, path: Any) -> str:
        return self.name(path["id"]) + self._arguments(path["args"])

    def generics(self, generics: Any) -> str:
        """A bound has the same text on its parameter and in a `where` clause."""
        bounds: dict[str, list[str]] = {}
        defaults = {}
        for parameter in generics["params"]:
            name, (kind, inner) = parameter["name"], tagged(parameter["kind"])
            if not inner.get("is_synthetic"):
                bounds[name] = [f"const {self.type(inner['type'])}"] if kind == "const" else self._limits(inner)
            if default := inner.get("default"):
                defaults[name] = f" = {default if kind == 'const' else self.type(default)}"
        for _, inner in map(tagged, generics["where_predicates"]):
            bounds.setdefault(inner.get("lifetime") or self.type(inner["type"]), []).extend(self._limits(inner))
        return angled(bounded(name, limits) + defaults.get(name, "") for name, limits in bounds.items())

    def _limits(self, parameter: Any) -> list[str]:
        return [*parameter.get("outlives", []), *self._bounds(parameter.get("bounds", []))]

    def _bounds(self, bounds: Any) -> list[str]:
        return sorted(self._bound(*tagged(bound)) for bound in bounds)

    def _bound(self, kind: str, inner: Any) -> str:
        if kind == "trait_bound":
            return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
        return f"use<{', '.join(tagged(it)[1] for it in inner)}>" if kind == "use" else str(inner)

    def _function(self, function: Any, generics: str) -> str:
        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if function["header"][f"is_{word}"])
        inputs = [("self: " if name == "self" else "") + self.type(it) for name, it in function["sig"]["inputs"]]
        return f"{qualifiers}fn{generics}{self._call(inputs, function['sig']['output'])}"

    def _call(self, inputs: Iterable[str], output: Any) -> str:
        return f"({', '.join(inputs)})" + (f" -> {self.type(output)}" if output else "")

    def _arguments(self, arguments: Any) -> str:
        if not arguments:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return self._call(map(self.type, inner["inputs"]), inner["output"])
        return angled([*map(self._term, inner["args"]), *map(self._constraint, inner["constraints"])])

    def _constraint(self, constraint: Any) -> str:
        name, (kind, inner) = constraint["name"], tagged(constraint["binding"])
        return f"{name} = {self._term(inner)}" if kind == "equality" else bounded(name, self._bounds(inner))

    def _term(self, term: Any) -> str:
        kind, inner = tagged(term)
        return self.type(inner) if kind == "type" else str(inner if kind == "lifetime" else inner["expr"])
