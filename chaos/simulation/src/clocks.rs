//! Gives the standard library the simulation's time. h2 and hyper read its clocks directly, as for the expiry of reset
//! streams, which would make a run depend on the speed of the machine.
#![allow(unsafe_code, reason = "it replaces a function of the C library")]

use std::cell::Cell;
use std::time::Duration;

use nix::libc::{SYS_clock_gettime, c_int, clockid_t, syscall, timespec};

thread_local! {
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Sets all clocks of this thread, as the time since the Unix epoch. `None` restores the kernel's time.
pub(crate) fn set(now: impl Into<Option<Duration>>) {
    NOW.set(now.into());
}

/// Other threads get the kernel's time.
///
/// # Safety
///
/// `time` is valid for writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let Some(now) = NOW.get() else {
        // SAFETY: the arguments are the caller's, who expects this system call.
        return unsafe { syscall(SYS_clock_gettime, clock, time) } as c_int;
    };
    let now = timespec {
        tv_sec: now.as_secs().cast_signed(),
        tv_nsec: now.subsec_nanos().into(),
    };
    // SAFETY: see above.
    unsafe { time.write(now) };
    0
}
