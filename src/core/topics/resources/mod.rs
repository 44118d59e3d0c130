//! The Kubernetes objects of a cluster and its members: Pods, PVCs, Services and the PDB.

pub mod dry_run;
pub mod metadata_drift;
pub mod owned_objects;
pub mod pdb;
pub mod pod;
pub mod restart;
pub mod shutdown;
pub(crate) mod storage;
