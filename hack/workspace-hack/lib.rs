//! Cargo enables only the features that the selected packages ask for, so each selection would compile its own copy of most
//! dependencies. This empty crate asks for all of them. It is a default member, and a dev-dependency of the other members.
//!
//! Shipped programs are built with `--package`, which leaves it out. `tests/dependencies.rs` names any feature that it lacks.
