//! Not a part of the program: a library before the C library of a process that runs a seed. The
//! system's random numbers come from that seed then. Each thread has the same ones, whatever the
//! others do.

use std::{cell::Cell, ffi::c_uint};

thread_local! {
    static STATE: Cell<u64> =
        Cell::new(std::env::var("ROSTER_SIM_SEED").map_or(0, |seed| seed.parse().unwrap_or(0)));
}

/// Splitmix64.
fn next(state: &Cell<u64>) -> u64 {
    state.set(state.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
    let mixed = (state.get() ^ (state.get() >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(bytes: *mut u8, length: usize, _flags: c_uint) -> isize {
    for at in 0..length {
        unsafe { bytes.add(at).write(STATE.with(next) as u8) };
    }
    length as isize
}
