//! Seeds the hashers of the standard library, so that hash maps iterate in the same order in every replay.
//!
//! The library gets their keys from `getrandom`, once per thread, and looks that symbol up so that a program can replace it.
#![allow(unsafe_code, reason = "it replaces a function of the C library")]

use std::sync::atomic::{AtomicU64, Ordering};

use nix::libc::{GRND_INSECURE, SYS_getrandom, c_long, c_uint, syscall};
use seams::{Rng, SeededRng};

static SEED: AtomicU64 = AtomicU64::new(0);

/// Runs a function on a new thread whose hashers follow from the seed.
pub(crate) fn seeded<T: Send>(seed: u64, function: impl FnOnce() -> T + Send) -> T {
    SEED.store(seed, Ordering::SeqCst);
    let thread = std::thread::Builder::new().stack_size(64 << 20);
    std::thread::scope(|scope| {
        thread
            .spawn_scoped(scope, function)
            .expect("a thread")
            .join()
            .expect("the simulation does not panic")
    })
}

/// Only the hashers ask for insecure bytes; all other calls go to the kernel.
///
/// # Safety
///
/// `buffer` is valid for writes of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> c_long {
    if flags & GRND_INSECURE == 0 {
        // SAFETY: the arguments are the caller's, who expects this system call.
        return unsafe { syscall(SYS_getrandom, buffer, length, flags) };
    }
    let rng = SeededRng::new(SEED.load(Ordering::SeqCst));
    for at in 0..length {
        // SAFETY: `at` is within the buffer.
        unsafe { buffer.add(at).write(rng.next_u64() as u8) };
    }
    length as c_long
}
