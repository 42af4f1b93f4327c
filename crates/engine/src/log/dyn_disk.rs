//! A [`Disk`] of any type behind `dyn`, so that the code that uses it is compiled once, in this crate.

use super::{Disk, DiskFile};
use std::any::Any;
use std::fmt::Debug;
use std::io::Result;

/// A handle to a disk of any type.
#[derive(Debug)]
pub(crate) struct DynDisk(Box<dyn AnyDisk>);

/// A file of a [`DynDisk`].
#[derive(Debug)]
pub(crate) struct DynFile(Box<dyn AnyFile>);

impl DynDisk {
    pub(crate) fn new(disk: impl Disk) -> Self {
        Self(Box::new(disk))
    }
}

impl DynFile {
    fn new(file: impl DiskFile) -> Self {
        Self(Box::new(file))
    }
}

/// Turns handles of the disk type `A` into handles of the type `B` to the same folder and files.
pub(crate) struct Cast<A: Disk, B: Disk> {
    pub(super) disk: fn(&A) -> B,
    pub(super) file: fn(&A::File) -> B::File,
}

impl<D: Disk> Cast<D, DynDisk> {
    pub(crate) const TO_DYN: Self =
        Self { disk: |disk| DynDisk::new(disk.clone()), file: |file| DynFile::new(file.clone()) };
}

impl<D: Disk> Cast<DynDisk, D> {
    /// Panics on a handle that was not made from a `D`.
    pub(crate) const FROM_DYN: Self =
        Self { disk: |disk| downcast(&*disk.0), file: |file| downcast(&*file.0) };
}

fn downcast<T: Any + Clone>(handle: &dyn Any) -> T {
    handle.downcast_ref::<T>().expect("a handle is cast back to the type that it had").clone()
}

/// Declares `$any`, the form of `$trait` that `dyn` allows, and implements `$trait` for `$handle` through it.
/// A method's `=> function` converts its successful result.
macro_rules! through_dyn {
    ($any:ident, impl $trait:ident for $handle:ident {
        $(type File = $file:ty;)?
        $(fn $name:ident(&self $(, $arg:ident: $type:ty)*) $(-> $result:ty)? $(=> $convert:path)?;)*
    }) => {
        trait $any: Any + Debug + Send {
            fn clone_handle(&self) -> $handle;
            $(fn $name(&self $(, $arg: $type)*) $(-> $result)?;)*
        }

        impl<T: $trait> $any for T {
            fn clone_handle(&self) -> $handle { $handle::new(self.clone()) }
            $(fn $name(&self $(, $arg: $type)*) $(-> $result)? { $trait::$name(self $(, $arg)*)$(.map($convert))? })*
        }

        impl Clone for $handle {
            fn clone(&self) -> Self { self.0.clone_handle() }
        }

        impl $trait for $handle {
            $(type File = $file;)?
            $(#[inline] fn $name(&self $(, $arg: $type)*) $(-> $result)? { self.0.$name($($arg),*) })*
        }
    };
}

through_dyn! {AnyDisk, impl Disk for DynDisk {
    type File = DynFile;
    fn create(&self, name: &str) -> Result<DynFile> => DynFile::new;
    fn open(&self, name: &str) -> Result<DynFile> => DynFile::new;
    fn rename(&self, from: &str, to: &str) -> Result<()>;
    fn remove(&self, name: &str) -> Result<()>;
    fn list(&self) -> Result<Vec<String>>;
    fn sync_folder(&self) -> Result<()>;
    fn free_bytes(&self) -> Result<u64>;
}}

through_dyn! {AnyFile, impl DiskFile for DynFile {
    fn is_reserved(&self) -> bool;
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<()>;
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<()>;
    fn bytes(&self) -> Result<u64>;
    fn truncate(&self, bytes: u64) -> Result<()>;
    fn reserve(&self, offset: u64, bytes: u64);
    fn sync(&self) -> Result<()>;
    fn write_back(&self) -> Result<()>;
}}
