"""What the list of Rust promises notices, on small crates."""

import runpy
import subprocess
import tempfile
import unittest
from pathlib import Path

from lib.rust_items import Workspace

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"

# Each case is a module's source before and after a change.
BREAKS = {
    "removed": ("pub fn f() {}", ""),
    "hidden": ("pub fn f() {}", "#[doc(hidden)] pub fn f() {}"),
    "signature": ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(&mut self) {} }"),
    "bound": ("pub fn f<T>(_: T) {}", "pub fn f<T>(_: T) where T: Send {}"),
    "constness": ("pub const fn f() {}", "pub fn f() {}"),
    "length": ("const N: usize = 1; pub const A: [u8; N] = [0; N];", "const N: usize = 2; pub const A: [u8; N] = [0; N];"),
    "public_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
    "hidden_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }"),
    "tuple_field": ("pub struct S(pub u8);", "pub struct S(pub u8, u8);"),
    "variant_field": ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }"),
    "variant": ("pub enum E { A }", "pub enum E { A, B }"),
    "hidden_variant": ("pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }"),
    "exhaustiveness": ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }"),
    "auto_trait": ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);"),
    "derived_trait": ("#[derive(Clone)] pub struct S;", "pub struct S;"),
    "required_method": ("pub trait T {}", "pub trait T { #[doc(hidden)] fn f(&self); }"),
}
ADDITIONS = {
    "function": ("", "pub fn f() {}"),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    "shorter_path": ("pub mod m { pub struct S; }", "pub mod m { pub struct S; } pub use m::S;"),
}
INVISIBLE = {
    "parameter_name": ("pub fn f(a: u8) {}", "pub fn f(b: u8) {}"),
    "closed_struct": ("pub struct S { a: u8 }", "pub struct S { a: u8, b: u8 }"),
    "internal": ("", "mod m { pub struct S; } #[doc(hidden)] pub mod internal { pub use super::m::S; }"),
    "hidden_method": ("pub struct S;", "pub struct S; impl S { #[doc(hidden)] pub fn f() {} }"),
    "moved": ("pub struct S; pub fn f(_: S) {}", "mod m { pub struct S; } pub use m::*; pub fn f(_: S) {}"),
}


def promises(version: int, listed: set[str]) -> set[str]:
    source = "\n".join(f"pub mod {name} {{ {case[version]} }}" for name, case in (BREAKS | ADDITIONS | INVISIBLE).items())
    flags = runpy.run_path(str(SCRIPTS / "rust-promises"))["RUSTDOC_FLAGS"].split()
    with tempfile.TemporaryDirectory() as folder:
        command = [SCRIPTS / "lib/rustdoc-unstable", *flags, "--edition=2024", "--crate-type=lib", "--crate-name=sample", "-o", folder, "-"]
        subprocess.run(command, input=source, text=True, check=True)
        return Workspace([Path(folder, "sample.json")], listed).promises()


def cases_in(lines: set[str]) -> set[str]:
    return {line.split("::")[1] for line in lines}


class RustItems(unittest.TestCase):
    def test_only_breaks_remove_lines_and_only_offers_add_lines(self) -> None:
        before = promises(0, set())
        after = promises(1, before)
        self.assertEqual(cases_in(before - after), set(BREAKS))
        self.assertEqual(cases_in(after - before) - set(BREAKS), set(ADDITIONS))
