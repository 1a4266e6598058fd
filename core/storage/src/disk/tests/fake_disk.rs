//! The fake disk, with the traits of this crate. The package `biglock-doubles` implements those of
//! the library, which a unit test compiles a second time.

use std::io;
use std::path::PathBuf;

use biglock_doubles::disk;
pub(crate) use biglock_doubles::disk::{FakeDisk, State};

use super::{File, Folder};

impl Folder for FakeDisk {
    fn path(&self, name: &str) -> PathBuf {
        disk::Folder::path(self, name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        disk::Folder::names(self)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(disk::Folder::open(self, name)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(disk::Folder::create(self, name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        disk::Folder::rename(self, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        disk::Folder::remove(self, name)
    }

    fn is_in_place(&self) -> bool {
        disk::Folder::is_in_place(self)
    }

    fn free_space(&self) -> Option<u64> {
        disk::Folder::free_space(self)
    }

    fn random(&self) -> io::Result<u64> {
        disk::Folder::random(self)
    }

    fn sync(&self) -> io::Result<()> {
        disk::Folder::sync(self)
    }
}

impl File for Box<dyn disk::File> {
    fn shorten(&mut self, length: u64) -> io::Result<()> {
        disk::File::shorten(&mut **self, length)
    }

    fn sync(&mut self) -> io::Result<()> {
        disk::File::sync(&mut **self)
    }
}
