//! Reuses the stacks of loom's threads, which makes an execution much cheaper.
//!
//! Loom gives each thread of each execution a new stack from the crate `generator` and unmaps it at
//! the end. An execution costs five mappings, five guard pages and five unmappings, and each
//! stack's pages fault in anew. This took more than half of the run time, and neither crate can
//! keep its stacks. Therefore this program defines `mmap`, `mprotect` and `munmap` itself; no
//! library that users link does. They do what the kernel does, except that a returned stack is
//! kept, including its guard page, and returned at the next request for a stack of its size.
//!
//! **Why this is sound.**
//! - It affects only requests that look exactly like those of `generator`: anonymous, private,
//!   readable and writable, `MAP_STACK`, at any address, and at most a megabyte. All others go to
//!   the kernel unchanged. The allocator and pthreads use the C library's internal functions and
//!   never come here.
//! - A kept stack has no other owner. It stays mapped, so the kernel does not reuse its addresses,
//!   and it is in one slot with one state. Only the thread that got it may use it, until all of it
//!   is returned. If a part of it is unmapped in another way, its slot is cleared.
//! - Only a stack whose lowest page is a guard is kept, and the guard stays, so a stack overflow
//!   still faults. A request for the guard of such a stack has nothing to do.
//! - One thing differs: the memory is not zero. A stack is written before it is read, and
//!   `generator` writes its own words to each new one.
//!
//! It does not change a search. An execution does not depend on addresses. The row `checker-stacks`
//! of `cargo verify` runs models with and without this and compares the results, and
//! `--fresh-stacks` runs everything without it. It is off until [`reuse`] turns it on. It exists
//! only on Linux with the GNU C library on x86-64 and AArch64; on other systems everything runs as
//! with `--fresh-stacks`.
//!
//! This is the only file with unsafe code in the packages of the workspace: functions that the
//! linker finds by name have no safe form. It is not part of the released libraries.

#[cfg(all(
    target_os = "linux",
    target_env = "gnu",
    any(target_arch = "x86_64", target_arch = "aarch64"),
    target_pointer_width = "64"
))]
#[allow(
    unsafe_code,
    reason = "the functions of the C library can't be replaced otherwise"
)]
mod kept {
    use std::ffi::c_void;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::sync::{Mutex, MutexGuard, PoisonError};

    use libc::{
        MAP_ANONYMOUS, MAP_PRIVATE, MAP_STACK, PROT_NONE, PROT_READ, PROT_WRITE, SYS_mmap,
        SYS_mprotect, SYS_munmap, c_int, c_long, off_t, size_t,
    };

    pub const IS_SUPPORTED: bool = true;
    /// Stacks of models have 256 kB, and loom's first one has 32 kB, each with its guard page.
    const LARGEST: usize = 1 << 20;

    static ON: AtomicBool = AtomicBool::new(false);
    static REUSED: AtomicU64 = AtomicU64::new(0);
    static SLOTS: Mutex<[Slot; 16]> = Mutex::new([Slot::EMPTY; 16]);

    /// One stack. Its length is zero if the slot is empty.
    #[derive(Clone, Copy)]
    struct Slot {
        start: usize,
        length: usize,
        /// The length of the guard at its start.
        guard: usize,
        in_use: bool,
    }

    impl Slot {
        const EMPTY: Slot = Slot {
            start: 0,
            length: 0,
            guard: 0,
            in_use: false,
        };

        fn overlaps(&self, start: usize, length: usize) -> bool {
            self.start < start.saturating_add(length) && start < self.start + self.length
        }
    }

    pub fn reuse(on: bool) {
        ON.store(on, Ordering::Relaxed);
    }

    pub fn reused() -> u64 {
        REUSED.load(Ordering::Relaxed)
    }

    fn is_on() -> bool {
        ON.load(Ordering::Relaxed)
    }

    /// Code that holds this lock must not allocate, panic, or call the functions that are defined
    /// here.
    fn slots() -> MutexGuard<'static, [Slot; 16]> {
        SLOTS.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a new mapping or a kept stack.
    ///
    /// # Safety
    /// As for the C library's function of this name.
    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn mmap(
        at: *mut c_void,
        length: size_t,
        protection: c_int,
        flags: c_int,
        file: c_int,
        offset: off_t,
    ) -> *mut c_void {
        let is_stack = is_on()
            && at.is_null()
            && (1..=LARGEST).contains(&length)
            && protection == PROT_READ | PROT_WRITE
            && flags == MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK
            && file == -1
            && offset == 0;
        // SAFETY: the kernel's own call with the caller's arguments. On failure it returns -1,
        // which is `MAP_FAILED`.
        let fresh = || unsafe {
            libc::syscall(SYS_mmap, at, length, protection, flags, file, offset) as *mut c_void
        };
        if !is_stack {
            return fresh();
        }
        let mut slots = slots();
        if let Some(kept) = slots
            .iter_mut()
            .find(|slot| !slot.in_use && slot.length == length)
        {
            kept.in_use = true;
            REUSED.fetch_add(1, Ordering::Relaxed);
            return kept.start as *mut c_void;
        }
        let stack = fresh();
        if stack != libc::MAP_FAILED
            && let Some(slot) = slots.iter_mut().find(|slot| slot.length == 0)
        {
            *slot = Slot {
                start: stack as usize,
                length,
                guard: 0,
                in_use: true,
            };
        }
        stack
    }

    /// Changes the protection, unless a kept stack still has the requested guard.
    ///
    /// # Safety
    /// As for the C library's function of this name.
    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn mprotect(at: *mut c_void, length: size_t, protection: c_int) -> c_int {
        // SAFETY: the kernel's own call with the caller's arguments.
        let protect =
            || unsafe { libc::syscall(SYS_mprotect, at, length, protection as c_long) as c_int };
        let mut slots = slots();
        let Some(slot) = slots
            .iter_mut()
            .find(|slot| slot.length > 0 && slot.overlaps(at as usize, length))
        else {
            return protect();
        };
        let is_guard = at as usize == slot.start && protection == PROT_NONE;
        if is_guard && slot.guard == length {
            return 0;
        }
        let result = protect();
        if is_guard && result == 0 && slot.guard == 0 {
            slot.guard = length
        } else {
            // Not a call of `generator`.
            *slot = Slot::EMPTY
        }
        result
    }

    /// Unmaps a mapping, but keeps a whole stack with a guard.
    ///
    /// # Safety
    /// As for the C library's function of this name.
    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn munmap(at: *mut c_void, length: size_t) -> c_int {
        // SAFETY: the kernel's own call with the caller's arguments.
        let unmap = || unsafe { libc::syscall(SYS_munmap, at, length) as c_int };
        let mut slots = slots();
        for slot in slots.iter_mut().filter(|slot| slot.length > 0) {
            let whole = slot.start == at as usize && slot.length == length;
            if is_on() && whole && slot.in_use && slot.guard > 0 {
                slot.in_use = false;
                return 0;
            }
            if slot.overlaps(at as usize, length) {
                *slot = Slot::EMPTY;
            }
        }
        unmap()
    }
}

#[cfg(not(all(
    target_os = "linux",
    target_env = "gnu",
    any(target_arch = "x86_64", target_arch = "aarch64"),
    target_pointer_width = "64"
)))]
mod kept {
    pub const IS_SUPPORTED: bool = false;

    pub fn reuse(_: bool) {}

    pub fn reused() -> u64 {
        0
    }
}

/// Whether this system supports it.
pub const IS_SUPPORTED: bool = kept::IS_SUPPORTED;

/// Switches the reuse of stacks on or off, where it is supported.
pub fn reuse(on: bool) {
    kept::reuse(on);
}

/// How many stacks were reused so far.
pub fn reused() -> u64 {
    kept::reused()
}
