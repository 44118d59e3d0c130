//! Single gRPC calls on one channel, with their responses converted to core's types.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use etcd_client::{
    GetOptions, MemberAddOptions, ResponseHeader, SnapshotStreaming,
    proto::{PbLeaseLeasesResponse, PbMemberListResponse},
};
use etcd_operator_core::{
    etcd::{ListedMember, MemberList, MemberStatus},
    ids::{ClusterId, MemberId, PeerUrl},
};
use tonic::{Status, body::Body};
use tower::{BoxError, Service, ServiceExt, util::BoxCloneSyncService};

use crate::{classify::explain_oversized_list, credentials::Token, ports::Added};

/// Enough for over 100 members. There is a limit because any etcd client with write access can add to the member list, and
/// the operator keeps one list for each cluster.
const MAX_LIST_BYTES: usize = 64 << 10;

/// How many errors of a Status are kept, and how many characters of each. etcd reports at most one alarm for each member.
const ERROR_LIMITS: (usize, usize) = (50, 300);

/// The cluster and member that answered a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Responder {
    pub(crate) cluster_id: ClusterId,
    pub(crate) member_id: MemberId,
}

/// The result of a membership change, with the member that answered if the response names one.
pub(crate) type Changed<T> = Result<(Option<Responder>, T), etcd_client::Error>;

/// What carries calls to a member.
pub(crate) type Channel = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, BoxError>;

/// A tonic channel or a [`crate::connection::Connection`] as a [`Channel`].
pub(crate) fn boxed<S>(service: S) -> Channel
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError> + 'static,
    S::Future: Send + 'static,
{
    BoxCloneSyncService::new(service.map_err(Into::into))
}

/// A channel for one call. It sends the token and the timeout as headers.
pub(crate) struct Rpc {
    service: etcd_client::Channel,
    method: Arc<OnceLock<String>>,
}

/// MemberList as of etcd 3.5. Written by hand, because etcd-client cannot set `linearizable` and a serializable list may be
/// arbitrarily old.
#[derive(Clone, PartialEq, prost::Message)]
struct MemberListRequest {
    #[prost(bool, tag = "1")]
    linearizable: bool,
}

/// AuthStatus, which etcd-client does not have. Its request is empty.
#[derive(Clone, PartialEq, prost::Message)]
struct AuthStatusResponse {
    #[prost(bool, tag = "2")]
    enabled: bool,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

impl Rpc {
    /// `limit` is sent to the server too. Otherwise a proposal that waits for a leader would wait for as long as the
    /// connection seems open.
    pub(crate) fn new(channel: Channel, token: Option<&Token>, limit: Duration) -> Result<Self, Status> {
        let token = token
            .map(|t| http::HeaderValue::from_str(t.secret()))
            .transpose()
            .map_err(|_| Status::invalid_argument("the auth token is not a header value"))?;
        let limit = http::HeaderValue::try_from(format!("{}m", limit.as_millis()))
            .map_err(|_| Status::invalid_argument("the time limit is not a header value"))?;
        let method = Arc::new(OnceLock::new());
        let sent = method.clone();
        let service = channel.map_request(move |mut request: http::Request<Body>| {
            let path = request.uri().path();
            sent.get_or_init(|| path.rsplit('/').next().unwrap_or(path).to_owned());
            request.headers_mut().insert("grpc-timeout", limit.clone());
            if let Some(token) = &token {
                let mut token = token.clone();
                token.set_sensitive(true);
                request.headers_mut().insert("token", token);
            }
            request
        });
        Ok(Self { service: etcd_client::Channel::Custom(BoxCloneSyncService::new(service)), method })
    }

    /// The gRPC method, once it is sent.
    pub(crate) fn method(&self) -> Arc<OnceLock<String>> {
        self.method.clone()
    }

    pub(crate) async fn client(self) -> Result<etcd_client::Client, etcd_client::Error> {
        etcd_client::Client::from_channel(self.service, None).await
    }

    /// For messages that etcd-client does not have.
    pub(crate) async fn grpc(self) -> Result<tonic::client::Grpc<etcd_client::Channel>, Status> {
        let mut grpc = tonic::client::Grpc::new(self.service);
        grpc.ready().await.map_err(Status::from_error)?;
        Ok(grpc)
    }

    /// For a call whose messages are framed by hand.
    pub(crate) async fn send(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        self.service.oneshot(request).await.map_err(Status::from_error)
    }

    /// The IDs of all leases. etcd-client reads at most 4 MiB of them, which are 350,000.
    pub(crate) async fn leases(self) -> Result<Vec<i64>, etcd_client::Error> {
        let mut grpc = self.grpc().await?.max_decoding_message_size(usize::MAX);
        let path = http::uri::PathAndQuery::from_static("/etcdserverpb.Lease/LeaseLeases");
        let response: PbLeaseLeasesResponse =
            grpc.unary(tonic::Request::new(()), path, tonic_prost::ProstCodec::default()).await?.into_inner();
        Ok(response.leases.into_iter().map(|lease| lease.id).collect())
    }

    pub(crate) async fn list(self) -> Result<(Responder, MemberList), etcd_client::Error> {
        let mut grpc = self.grpc().await?.max_decoding_message_size(MAX_LIST_BYTES);
        let response: PbMemberListResponse = grpc
            .unary(
                tonic::Request::new(MemberListRequest { linearizable: true }),
                http::uri::PathAndQuery::from_static("/etcdserverpb.Cluster/MemberList"),
                tonic_prost::ProstCodec::default(),
            )
            .await
            .map_err(explain_oversized_list)?
            .into_inner();
        let response = etcd_client::MemberListResponse(response);
        let responder = responder_of(response.header());
        Ok((responder, members(responder, response.members())))
    }

    pub(crate) async fn status(self) -> Result<MemberStatus, etcd_client::Error> {
        let response = self.client().await?.status().await?;
        let responder = responder_of(response.header());
        Ok(MemberStatus {
            cluster_id: responder.cluster_id,
            member_id: responder.member_id,
            is_learner: response.is_learner(),
            leader: Some(response.leader()).filter(|id| *id != 0).map(MemberId),
            term: response.raft_term(),
            raft_index: response.raft_index(),
            applied_index: response.raft_applied_index(),
            revision: response.header().map_or(0, |header| header.revision().unsigned_abs()),
            db_size: u64::try_from(response.db_size()).unwrap_or(0),
            db_size_in_use: u64::try_from(response.raft_used_db_size()).unwrap_or(0),
            version: response.version().parse().ok(),
            storage_version: response.storage_version().parse().ok(),
            downgrade_to: response
                .downgrade_info()
                .filter(|d| d.enabled())
                .and_then(|d| d.target_version().parse().ok()),
            errors: response
                .errors()
                .iter()
                .take(ERROR_LIMITS.0)
                .map(|e| e.chars().take(ERROR_LIMITS.1).collect())
                .collect(),
        })
    }

    /// The cheapest linearizable read: the count of one key. etcd reaches the read index through a quorum before it checks
    /// the key or the credentials.
    pub(crate) async fn linearizable_revision(self) -> Result<(Responder, i64), etcd_client::Error> {
        let options = GetOptions::new().with_count_only().with_limit(1);
        let response = self.client().await?.get("health", Some(options)).await?;
        Ok((responder_of(response.header()), response.header().map_or(0, ResponseHeader::revision)))
    }

    pub(crate) async fn linearizable_read(self) -> Result<Responder, etcd_client::Error> {
        Ok(self.linearizable_revision().await?.0)
    }

    pub(crate) async fn revision(self) -> Result<i64, etcd_client::Error> {
        Ok(self.linearizable_revision().await?.1)
    }

    /// The revision of users and roles. None if authentication is off.
    pub(crate) async fn auth_revision(self) -> Result<Option<u64>, etcd_client::Error> {
        let mut grpc = self.grpc().await?;
        let path = http::uri::PathAndQuery::from_static("/etcdserverpb.Auth/AuthStatus");
        let response: AuthStatusResponse =
            grpc.unary(tonic::Request::new(()), path, tonic_prost::ProstCodec::default()).await?.into_inner();
        Ok(response.enabled.then_some(response.revision))
    }

    pub(crate) async fn authenticate(self, name: &str, password: &str) -> Result<Token, etcd_client::Error> {
        let mut auth = self.client().await?.auth_client();
        Ok(Token::new(auth.authenticate(name.to_owned(), password.to_owned()).await?.token()))
    }

    pub(crate) async fn snapshot(self) -> Result<SnapshotStreaming, etcd_client::Error> {
        self.client().await?.snapshot().await
    }

    pub(crate) async fn add_learner(self, peer_url: &PeerUrl) -> Changed<Added> {
        let options = MemberAddOptions::new().with_is_learner();
        let urls: Vec<String> = peer_url.each().map(str::to_owned).collect();
        let response = self.client().await?.member_add(urls, Some(options)).await?;
        let responder = responder_of(response.header());
        let member_id = response.member().map_or(MemberId(0), |m| MemberId(m.id()));
        Ok((Some(responder), Added { member_id, list: members(responder, response.member_list()) }))
    }

    #[allow(clippy::disallowed_methods, reason = "the guard allows it only while there is no learner")]
    pub(crate) async fn update(self, id: MemberId, peer_url: &PeerUrl) -> Changed<MemberList> {
        let urls: Vec<String> = peer_url.each().map(str::to_owned).collect();
        let response = self.client().await?.member_update(id.0, urls).await?;
        let responder = responder_of(response.header());
        Ok((Some(responder), members(responder, response.members())))
    }

    pub(crate) async fn promote(self, id: MemberId) -> Changed<MemberList> {
        let response = self.client().await?.member_promote(id.0).await?;
        let responder = responder_of(response.header());
        Ok((Some(responder), members(responder, response.members())))
    }

    pub(crate) async fn remove(self, id: MemberId) -> Changed<MemberList> {
        let response = self.client().await?.member_remove(id.0).await?;
        let responder = responder_of(response.header());
        Ok((Some(responder), members(responder, response.members())))
    }

    /// etcd's answer carries no header.
    pub(crate) async fn move_leader(self, to: MemberId) -> Changed<()> {
        self.client().await?.move_leader(to.0).await.map(|_| (None, ()))
    }
}

fn responder_of(header: Option<&ResponseHeader>) -> Responder {
    Responder {
        cluster_id: ClusterId(header.map_or(0, ResponseHeader::cluster_id)),
        member_id: MemberId(header.map_or(0, ResponseHeader::member_id)),
    }
}

fn members(responder: Responder, members: &[etcd_client::Member]) -> MemberList {
    let members = members
        .iter()
        .map(|m| ListedMember {
            id: MemberId(m.id()),
            name: m.name().to_owned(),
            peer_urls: m.peer_urls().iter().cloned().map(PeerUrl).collect(),
            client_urls: m.client_urls().to_vec(),
            is_learner: m.is_learner(),
        })
        .collect();
    MemberList { cluster_id: responder.cluster_id, members }
}
