//! The verbs over a whole server: every kind lives and dies, reads are as fresh as they say, and nobody
//! reaches more than they may.

mod around;
mod every_kind;
mod fences;
mod garbage;
mod methods;
mod mistakes;
mod reach;
mod reads;
mod scales;
mod versions;
