//! A folder whose segments are in memory, with the times and the archive tier of a bucket.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex},
};

use async_trait::async_trait;
use bytes::Bytes;
use etcd_operator_core::time::Time;
use proptest::prelude::*;

use crate::{
    catalog::numbers::{Numbers, marker},
    failure::Failure,
    location::{self, Folder, Listed, Location, PAGE, numbered},
    segment,
    settings::Settings,
};

#[derive(Default)]
pub(super) struct Object {
    pub(super) content: Bytes,
    pub(super) stored: Time,
    pub(super) archived: bool,
}

pub(super) struct Bucket {
    snapshots: Arc<dyn Folder>,
    pub(super) objects: Mutex<BTreeMap<String, Object>>,
}

impl Bucket {
    pub(super) async fn over(snapshots: &Path) -> Self {
        let settings = Settings::of_directory(snapshots);
        Self { snapshots: location::folder(&settings).await.unwrap(), objects: Mutex::default() }
    }
}

#[async_trait]
impl Folder for Bucket {
    fn uri(&self) -> String {
        "bucket/".into()
    }

    fn file(&self, path: &str) -> Result<Arc<dyn Location>, Failure> {
        self.snapshots.file(path)
    }

    async fn list(&self, below: &str) -> Result<Vec<Listed>, Failure> {
        if below.is_empty() {
            return self.snapshots.list(below).await;
        }
        let objects = self.objects.lock().unwrap();
        let after = |name: &str| objects.range(format!("{below}/{name}")..).next()?.0.split('/').nth(1);
        let names = std::iter::successors(after(""), |name| after(&format!("{name}/~")));
        Ok(names.map(|name| Listed { path: format!("{name}/"), size: 0, modified: Time(0) }).collect())
    }

    async fn page(&self, below: &str, from: u64) -> Result<Vec<(u64, Time)>, Failure> {
        let objects = self.objects.lock().unwrap();
        let page = objects.range(format!("{below}/{}", numbered(from))..format!("{below}/~")).take(PAGE);
        Ok(page.map(|(path, object)| (path[below.len() + 1..].parse().unwrap(), object.stored)).collect())
    }

    async fn get(&self, path: &str, _: usize) -> Result<Option<Bytes>, Failure> {
        match self.objects.lock().unwrap().get(path) {
            Some(object) if object.archived => Err(Failure::Permanent(format!("{path} is archived"))),
            object => Ok(object.map(|object| object.content.clone())),
        }
    }

    async fn put(&self, path: &str, content: Bytes) -> Result<(), Failure> {
        self.create(path, content).await.map(drop)
    }

    async fn create(&self, path: &str, content: Bytes) -> Result<bool, Failure> {
        Ok(self
            .objects
            .lock()
            .unwrap()
            .insert(path.into(), Object { content, ..Object::default() })
            .is_none())
    }

    async fn remove(&self, path: &str) -> Result<(), Failure> {
        self.objects.lock().unwrap().remove(path);
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn both_ends_of_a_chain_are_found_whatever_is_missing_and_wherever_its_marker_is(
        runs in prop::collection::vec((1..9_000_u64, prop_oneof![1..3_000_u64, Just(1_000)]), 1..5), marked in 0..40_000_u64,
    ) {
        let mut end = 0;
        let ranges = Vec::from_iter(runs.iter().map(|(missing, present)| {
            end += missing + present;
            end - present..=end - 1
        }));
        let bucket = futures::executor::block_on(Bucket::over(Path::new("/unused")));
        let paths = ranges.iter().cloned().flatten().map(|number| segment::path("c", number)).chain(marker("c", marked));
        bucket.objects.lock().unwrap().extend(paths.map(|path| (path, Object::default())));
        let read = |checked| futures::executor::block_on(Numbers::read(&bucket, "c", checked)).unwrap();
        prop_assert_eq!((*read(0).ranges[0].start(), read(0).next()), (*ranges[0].start(), end));
        prop_assert_eq!(read(u64::MAX).ranges, ranges);
    }
}
