//! Restores a snapshot onto a new member's volume. The snapshot is fetched, unpacked and checked, rebuilt by the etcdutl of
//! the version that will run, and moved into place atomically.

use std::{
    fs,
    io::{self, ErrorKind},
    path::Path,
    time::Duration,
};

use etcd_operator_task::{InPlace, Member, Point, Replaced, Restore, Restored, Target, variables};

use crate::{
    catalog::Catalog,
    dry_run::{dry_run, list_users},
    environment::Environment,
    etcdutl::Etcdutl,
    export::{self, fetch_source},
    failure::{Failure, failure, passing},
    fetch::Fetched,
    local_etcd::LocalEtcd,
    location, root_password,
    settings::Settings,
    time,
};

/// Copies this program to the shared volume, where the container with etcd's image runs it.
pub(crate) fn install(environment: &Environment) -> Result<String, Failure> {
    let folder = environment.get("TOOLS_DEST_DIR").unwrap_or_else(|| "/tools".to_owned());
    let target = Path::new(&folder).join("agent");
    let copied = std::env::current_exe().and_then(|own| fs::copy(own, &target));
    // Pods of the Go operator call it by this name.
    let alias = target.with_file_name("manager");
    let copied =
        copied.and_then(|_| if alias.exists() { Ok(()) } else { std::os::unix::fs::symlink("agent", alias) });
    copied.map_err(|error| Failure::Transient(format!("cannot write {}: {error}", target.display())))?;
    Ok(format!("installed {}", target.display()))
}

/// Restores the source, unless the volume has a member's data already.
pub(crate) async fn restore(task: Restore, environment: &Environment) -> Result<Restored, Failure> {
    let Restore { source, member, in_place, replaces } = task;
    let settings =
        Settings::of_source(&source, environment, replaces.as_ref().map(|it| it.cluster_id.clone()));
    let has_login = environment.get(variables::USERNAME).is_some();
    let data = member.data_dir.join("member");
    let had_data = exists(&data)?;
    // Credentials may still be on their way, so their absence is not final.
    let obtain = async |file: &Path| {
        let Some(Target { point, allow_empty, cluster: _ }) = source.target else {
            return fetch_source(&settings, file).await.map(|(fetched, _)| Some(fetched));
        };
        let catalog =
            Catalog::for_restore(location::folder(&settings).await.map_err(passing)?, &settings).await?;
        if catalog.anything.is_none() && allow_empty && in_place.is_none() {
            return Ok(None);
        }
        write_point(catalog, point, replaces, &settings, file).await.map(Some)
    };
    let fetched = Volume { member: &member, in_place, has_login, environment }.fill(obtain).await;
    // The Secret with the key may still be created.
    let fetched =
        fetched.map_err(|why| if matches!(why, Failure::NoKey { .. }) { passing(why) } else { why })?;
    let has_older_users = fetched.as_ref().is_some_and(|fetched| fetched.has_older_users);
    let message = match fetched {
        Some(Fetched { source, remarks, .. }) => format!("{source} is restored{remarks}"),
        None if had_data => format!("{} exists, so nothing is restored", data.display()),
        None => "the folder has no backup, so the cluster starts empty".to_owned(),
    };
    let database_bytes =
        if exists(&data)? { fs::metadata(data.join("snap/db")).map(|file| file.len()).ok() } else { Some(0) };
    Ok(Restored { message, database_bytes, has_older_users })
}

/// Writes the state at `point` to `file`.
async fn write_point(
    mut catalog: Catalog,
    point: Point,
    replaces: Option<Replaced>,
    settings: &Settings,
    file: &Path,
) -> Result<Fetched, Failure> {
    let mut remark = None;
    if let Some(Replaced { cluster_id, requested_at }) = replaces.filter(|_| point == Point::Latest) {
        // The status has whole seconds.
        let requested =
            requested_at.map_or_else(time::now, |at| time::from_date(at) + Duration::from_secs(1));
        remark = catalog.rewind(requested, cluster_id.parse().ok()).await?;
    }
    let mut fetched = export::write_target(catalog, export::target_of(point), settings, file).await?;
    fetched.remarks.extend(remark);
    Ok(fetched)
}

/// A member's volume that is to get restored data.
pub(crate) struct Volume<'a> {
    pub(crate) member: &'a Member,
    pub(crate) in_place: Option<InPlace>,
    /// Whether the operator has a password for the cluster.
    pub(crate) has_login: bool,
    pub(crate) environment: &'a Environment,
}

impl Volume<'_> {
    /// Restores the snapshot that `obtain` writes to a file, and returns where that is from. None if there is nothing to
    /// restore, or the volume has a member's data already.
    pub(crate) async fn fill(
        &self,
        obtain: impl AsyncFnOnce(&Path) -> Result<Option<Fetched>, Failure>,
    ) -> Result<Option<Fetched>, Failure> {
        let data = &self.member.data_dir;
        let (member, file, stage) = (data.join("member"), data.join(".snapshot.db"), data.join(".restore"));
        let clean = || [&file, &export::scratch(&file), &stage].into_iter().try_for_each(|path| remove(path));
        // Left by an earlier attempt, which may have been killed with the data already in place.
        clean()?;
        if exists(&member)? {
            return Ok(None);
        }
        let etcdutl = Etcdutl::find(self.environment).await?;
        let restored = async {
            let Some(mut fetched) = obtain(&file).await? else { return Ok(None) };
            self.stage(&etcdutl, &mut fetched, &file, &stage).await?;
            // Otherwise it would be written to disk too.
            remove(&file)?;
            publish(&stage, &member)
                .map_err(|error| failure("move the restored data to", &member, &error))?;
            Ok(Some(fetched))
        };
        let restored = restored.await;
        // A failed cleanup must not fail a finished restore. The next attempt cleans up too.
        let _ = clean();
        restored
    }

    /// Makes `stage` a data directory with the checked data of `file`.
    async fn stage(
        &self,
        etcdutl: &Etcdutl,
        fetched: &mut Fetched,
        file: &Path,
        stage: &Path,
    ) -> Result<(), Failure> {
        let Self { member, in_place, has_login, environment } = *self;
        let (source, has_hash, etcd) =
            (fetched.source.clone(), fetched.has_hash, LocalEtcd::new(&member.name, environment));
        if !has_hash {
            fetched.check().await?;
            etcdutl.check(file, &source).await?;
        }
        let rebuild = async |has_auth: bool| {
            etcdutl.rebuild(file, has_hash, stage, member, in_place.map(|it| it.revision)).await?;
            match environment.get(variables::RESTORED_PASSWORD).filter(|_| has_auth) {
                Some(password) => root_password::set(&etcd, stage, &source, &password).await,
                None => Ok(()),
            }
        };
        let staged = async {
            let has_auth = etcdutl.accepts(file, &source, has_login, in_place.is_some())?;
            rebuild(has_auth).await.map(|()| has_auth)
        };
        // Damage is the cause of any other failure.
        let staged = staged.await;
        let has_auth = fetched.check().await.and(staged)?;
        if let Some(InPlace { quota, revision: _ }) = in_place {
            dry_run(&etcd, stage, &source, list_users(environment, has_auth), quota).await?;
            remove(stage)?;
            rebuild(has_auth).await?;
            fetched.check().await?;
        }
        Ok(())
    }
}

fn exists(path: &Path) -> Result<bool, Failure> {
    path.try_exists().map_err(|error| failure("check", path, &error))
}

pub(crate) fn remove(path: &Path) -> Result<(), Failure> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failure("remove", path, &error)),
        _ => Ok(()),
    }
}

/// Moves the restored data into place atomically.
fn publish(stage: &Path, member: &Path) -> io::Result<()> {
    let folder = fs::File::open(stage)?;
    rustix::fs::syncfs(&folder)?;
    fs::rename(stage.join("member"), member)?;
    rustix::fs::syncfs(&folder)?;
    Ok(())
}
