"""Runs exports.py on two versions of a small workspace. Each case is a module of its crate `api`."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

MOVED = "#[derive(Clone)] pub struct S { pub a: u8 } impl S { pub fn new() -> S { S { a: 0 } } }"
USER = "pub fn f(_: S) {}"
UNEXPORTED = "mod m { pub struct A; pub struct B; }"
BASE = f"mod private {{ {MOVED} }} pub use private::S; pub struct Wider {{ pub a: u16 }}"

BREAKING = {
    "removed": ("pub fn f() {}", ""),
    "hidden": ("pub struct S;", "pub(crate) struct S;"),
    "moved": ("pub struct S;", "pub mod inner { pub struct S; }"),
    "removed_reexport": ("pub struct S; pub use S as T;", "pub struct S;"),
    "other_reexport": ("pub use std::io::Error;", "pub use std::fmt::Error;"),
    "moved_and_changed": ("pub struct Wider { pub a: u8 }", "pub use base::Wider;"),
    "argument": ("pub fn f(_: u8) {}", "pub fn f(_: u8, _: u8) {}"),
    "result": ("pub fn f() -> Option<u8> { None }", "pub fn f() -> Option<u16> { None }"),
    "receiver": ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(&mut self) {} }"),
    "bound": ("pub fn f<T>(_: T) {}", "pub fn f<T>(_: T) where T: Send {}"),
    "made_async": ("pub fn f() {}", "pub async fn f() {}"),
    "not_const": ("pub const fn f() {}", "pub fn f() {}"),
    "constant": ("pub const C: u8 = 0;", "pub const C: u16 = 0;"),
    "alias": ("pub type T = [u8; 1];", "pub type T = [u8; 2];"),
    "field_type": ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: u16, b: u8 }"),
    "unexported_type": (UNEXPORTED + "pub struct S(pub m::A);", UNEXPORTED + "pub struct S(pub m::B);"),
    "field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
    "tuple_field": ("pub struct S(pub u8);", "pub struct S(pub u8, u8);"),
    "variant": ("pub enum E { A }", "pub enum E { A, B }"),
    "hidden_variant": ("pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }"),
    "variant_field": ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }"),
    "variant_type": ("pub enum E { A(u8) }", "pub enum E { A(u16) }"),
    "not_exhaustive": ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }"),
    "required_method": ("pub trait T {}", "pub trait T { fn f(&self); }"),
    "removed_default": ("pub trait T { fn f(&self) {} }", "pub trait T { fn f(&self); }"),
    "supertrait": ("pub trait T {}", "pub trait T: Send {}"),
    "not_dyn": ("pub trait T {}", "pub trait T { fn f() {} }"),
    "removed_impl": ("#[derive(Clone)] pub struct S;", "pub struct S;"),
    "not_send": ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);"),
}
COMPATIBLE = {
    "additions": ("pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} } pub fn g() {}"),
    "to_module": (MOVED + USER, f"pub mod inner {{ {MOVED} }} pub use inner::S; {USER}"),
    "to_glob": (MOVED + USER, f"mod inner {{ {MOVED} }} pub use inner::*; {USER}"),
    "to_crate": (MOVED + USER, f"pub use base::S; {USER}"),
    "renamed": ("pub struct S;" + USER, "pub struct A; pub use A as S;" + USER),
    "argument_name": ("pub fn f(a: u8) {}", "pub const fn f(b: u8) {}"),
    "where_clause": ("pub fn f<T: Send + Sync>() {}", "pub fn f<T>() where T: Sync + Send {}"),
    "self_type": (MOVED, MOVED.replace("-> S", "-> Self")),
    "opaque_struct": ("pub struct S(u8);", "pub struct S { a: u16, pub b: u8 }"),
    "open_struct": ("#[non_exhaustive] pub struct S {}", "#[non_exhaustive] pub struct S { pub a: u8 }"),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    "defaults": ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"),
}


class ExportsTest(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.list = self.root / "exports.txt"
        self.list.touch()
        (self.root / "rust-toolchain.toml").symlink_to(Path(__file__).resolve().parents[2] / "rust-toolchain.toml")
        (self.root / "Cargo.toml").write_text('workspace = { members = ["api", "base"], resolver = "3" }')
        for name, rest in ("api", 'dependencies.base.path = "../base"'), ("base", ""):
            (self.root / name / "src").mkdir(parents=True)
            (self.root / name / "src/lib.rs").touch()
            (self.root / name / "Cargo.toml").write_text(f'package = {{ name = "{name}", edition = "2024" }}\n{rest}')
        cargo = os.environ.get("CARGO", "cargo")
        subprocess.run([cargo, "generate-lockfile", "--offline", "--quiet"], cwd=self.root, check=True)

    def check(self, changed: set[str], status: int, *options: str) -> str:
        modules = (f"pub mod {name} {{ {code[name in changed]} }}" for name, code in (BREAKING | COMPATIBLE).items())
        (self.root / "api/src/lib.rs").write_text("\n".join(modules))
        (self.root / "base/src/lib.rs").write_text(BASE if changed else "")
        script = str(Path(__file__).with_name("exports.py"))
        command = [sys.executable, "-B", script, f"--root={self.root}", f"--list={self.list}", *options]
        environment = os.environ | {"CARGO_TARGET_DIR": str(self.root / "target")}
        result = subprocess.run(command, env=environment, capture_output=True, text=True)
        self.assertEqual(result.returncode, status, result.stderr)
        return result.stderr

    def test_only_breaking_changes_are_reported_and_they_are_not_recorded(self) -> None:
        self.check(set(), 0, "--record")
        recorded = self.list.read_text()
        self.check({*COMPATIBLE}, 0)
        report = self.check({*COMPATIBLE, *BREAKING}, 1, "--record")
        self.assertEqual(set(re.findall(r"^api::(\w+)", report, re.MULTILINE)), {*BREAKING}, report)
        self.assertEqual(self.list.read_text(), recorded)

    def test_an_empty_list_is_refused(self) -> None:
        self.assertIn("is empty", self.check(set(), 2))


if __name__ == "__main__":
    unittest.main()
