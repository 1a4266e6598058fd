//! Reuses the stacks of loom's threads, which makes an execution much cheaper.
//!
//! Loom gets a new stack from the `generator` crate for each thread of each execution, and unmaps
//! it at the end. An execution thus costs five mappings, five guard pages and five unmappings, plus
//! page faults on every new stack. This took more than half of the run time, and neither crate can
//! reuse stacks. This binary therefore overrides `mmap`, `mprotect` and `munmap`; the libraries
//! that users link do not. The overrides forward to the kernel, except that they keep an unmapped
//! stack, with its guard page, for the next request of the same size.
//!
//! **Why this is sound.**
//! - Only requests that look exactly like those of `generator` are affected: anonymous, private,
//!   readable and writable, `MAP_STACK`, at any address, and at most a megabyte. All others go to
//!   the kernel unchanged. The allocator and pthreads use the C library's internal functions, and
//!   never reach the overrides.
//! - A kept stack never has two owners. It stays mapped, so the kernel does not reuse its
//!   addresses, and exactly one slot tracks its state. Only the thread that got the stack may use
//!   it, until the whole stack is returned. If part of it is unmapped in another way, its slot is
//!   cleared.
//! - A stack is kept only if its lowest page is a guard page. The guard stays in place, so a stack
//!   overflow still faults, and a request to protect that page again is a no-op.
//! - Unlike a fresh mapping, a reused stack is not zeroed. This is harmless, because stack memory
//!   is written before it is read, and `generator` initialises its own data on each new stack.
//!
//! Reuse does not change a search, because an execution does not depend on addresses. The check
//! `checker-stacks` confirms this by running models with and without reuse. Reuse is off until
//! [`reuse`] turns it on, and `--fresh-stacks` keeps it off. It is available only on Linux with
//! glibc on x86-64 and AArch64; other systems always use fresh stacks.
//!
//! This is the only file with unsafe code in the workspace's packages, because safe Rust cannot
//! override a C symbol. It is not part of the released libraries.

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
    /// The size of the largest mapping that is treated as a stack. A model's threads need 256 kB
    /// and loom's first thread needs 32 kB, plus a guard page each.
    const LARGEST: usize = 1 << 20;

    static ON: AtomicBool = AtomicBool::new(false);
    static REUSED: AtomicU64 = AtomicU64::new(0);
    static SLOTS: Mutex<[Slot; 16]> = Mutex::new([Slot::EMPTY; 16]);

    /// Tracks one stack mapping. `length` is zero if the slot is empty.
    #[derive(Clone, Copy)]
    struct Slot {
        start: usize,
        length: usize,
        /// The size of the guard region at the stack's lowest address, or zero if it has none yet.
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

    /// Locks the table of stacks. While holding this lock, do not allocate, panic, or call `mmap`,
    /// `mprotect` or `munmap`, whose overrides take the same lock.
    fn slots() -> MutexGuard<'static, [Slot; 16]> {
        SLOTS.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Overrides `mmap`. Serves a request for a stack with a free cached stack if possible, and
    /// forwards all other requests to the kernel.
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
        // SAFETY: this passes the caller's arguments unchanged to the system call. On failure,
        // `syscall` returns -1, which is `MAP_FAILED`.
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

    /// Overrides `mprotect`. Skips the system call if it would only set up the guard page that a
    /// reused stack already has.
    ///
    /// # Safety
    /// As for the C library's function of this name.
    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn mprotect(at: *mut c_void, length: size_t, protection: c_int) -> c_int {
        // SAFETY: this passes the caller's arguments unchanged to the system call.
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
            // The call failed, or is not how `generator` sets up a guard page. Stop tracking this
            // mapping, so that it is never reused.
            *slot = Slot::EMPTY
        }
        result
    }

    /// Overrides `munmap`. If the range is exactly one tracked stack with a guard page, keeps the
    /// stack mapped for reuse.
    ///
    /// # Safety
    /// As for the C library's function of this name.
    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn munmap(at: *mut c_void, length: size_t) -> c_int {
        // SAFETY: this passes the caller's arguments unchanged to the system call.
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

/// Whether stack reuse is available on this platform.
pub const IS_SUPPORTED: bool = kept::IS_SUPPORTED;

/// Switches the reuse of stacks on or off, where it is supported.
pub fn reuse(on: bool) {
    kept::reuse(on);
}

/// How many stacks were reused so far.
pub fn reused() -> u64 {
    kept::reused()
}
