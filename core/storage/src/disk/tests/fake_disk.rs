//! The fake disk, with the traits of this crate. The package `biglock-doubles` implements those of
//! the library, which a unit test compiles a second time.

use std::io;
use std::path::PathBuf;

use biglock_doubles::disk;
pub(crate) use biglock_doubles::disk::{FakeDisk, State};

use super::{Directory, File};

impl Directory for FakeDisk {
    fn path(&self, name: &str) -> PathBuf {
        disk::Directory::path(self, name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        disk::Directory::names(self)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(disk::Directory::open(self, name)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(disk::Directory::create(self, name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        disk::Directory::rename(self, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        disk::Directory::remove(self, name)
    }

    fn is_in_place(&self) -> bool {
        disk::Directory::is_in_place(self)
    }

    fn free_space(&self) -> Option<u64> {
        disk::Directory::free_space(self)
    }

    fn random(&self) -> io::Result<u64> {
        disk::Directory::random(self)
    }

    fn sync(&self) -> io::Result<()> {
        disk::Directory::sync(self)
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
