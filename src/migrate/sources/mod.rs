//! Clusters without an operator: a plain StatefulSet, or the Bitnami chart. They are described as a cluster of the old API,
//! and get the same plan.

pub(crate) mod bitnami;
pub(crate) mod selectors;
pub(crate) mod statefulset;

#[cfg(test)]
mod tests;
