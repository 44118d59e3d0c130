//! Calls to etcd's downgrade API.

use etcd_client::DowngradeOptions;
use etcd_operator_core::{
    etcd::{Downgrade, EtcdFailure, Refusal},
    observed::Endpoint,
};
use etcd_operator_failpoints::{self as failpoints, Failpoint};

use crate::{
    etcd::{Call, Etcd},
    rpc::Rpc,
};

impl Etcd {
    /// See [`crate::EtcdMaintenance::downgrade`].
    pub(crate) async fn downgrade_through(
        &self,
        voter: &Endpoint,
        call: Downgrade,
    ) -> Result<(), EtcdFailure> {
        let limit = self.deadlines().read;
        // Use only the verified connection: a reconnect could reach another process at this address.
        let verified = Call { channel: self.connect_verified(voter, limit).await?, target: voter, limit };
        let send = |options: DowngradeOptions| {
            self.timed_call(&verified, move |rpc: Rpc| {
                let options = options.clone();
                async move { rpc.client().await?.maintenance_client().downgrade(options).await }
            })
        };
        let options = match call {
            Downgrade::Enable(to) => {
                // Already enabled. etcd would reject the target, because it is the cluster version by now.
                if self.timed_call(&verified, Rpc::status).await?.downgrade_to == Some(to) {
                    return Ok(());
                }
                send(DowngradeOptions::Validate(to.to_string())).await?;
                DowngradeOptions::Enable(to.to_string())
            }
            Downgrade::Cancel => DowngradeOptions::Cancel,
        };
        let _sent = failpoints::before(Failpoint::Downgrade).await;
        let answer = send(options).await;
        if failpoints::after(Failpoint::Downgrade) {
            return Err(EtcdFailure::Ambiguous("failpoint: reply lost".into()));
        }
        match answer {
            Err(EtcdFailure::Refused(Refusal::NoDowngrade)) => Ok(()),
            answer => answer.map(drop),
        }
    }
}
