//! Calls to a broker's `Control` service, as the operator and the command line make them.

use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use understudy_proto as wire;
use understudy_proto::admin_change::Change;
use understudy_proto::control_client::ControlClient;
use understudy_proto::hibernation_client::HibernationClient;

use super::{Broker, PATIENCE, await_true, loopback};

impl Broker {
    /// Requests a switchover to `to`, or to the most up-to-date backup if `to` is empty. Returns the new primary and
    /// its epoch, or the error message.
    pub(crate) fn hand_over(&self, epoch: u64, to: &str) -> Result<(String, u64), String> {
        self.ask_to_hand_over(wire::HandOverRequest { epoch, to: to.to_owned(), goes_away: false })
    }

    /// Requests a switchover from a primary that is about to be stopped.
    pub(crate) fn hand_over_and_go(&self, epoch: u64, to: &str) -> Result<(String, u64), String> {
        self.ask_to_hand_over(wire::HandOverRequest { epoch, to: to.to_owned(), goes_away: true })
    }

    fn ask_to_hand_over(&self, request: wire::HandOverRequest) -> Result<(String, u64), String> {
        let reply = self.control(async |mut control| control.hand_over(request).await);
        reply.map(|reply| (reply.primary, reply.epoch)).map_err(|status| status.message().to_owned())
    }

    /// Gives it a loopback address for `primary`, as the operator does after an election.
    pub(crate) fn follow(&self, primary: &str, port: u16) {
        let request =
            wire::FollowRequest { epoch: 0, primary: primary.to_owned(), grpc_address: loopback(port).to_string() };
        await_true("the broker accepts the address", || {
            self.control(async |mut control| control.follow(request.clone()).await).is_ok()
        });
    }

    /// Fences or unfences the broker. A change makes its process exit.
    pub(crate) fn fence(&self, fenced: bool) {
        self.control(async |mut control| control.fence(wire::FenceRequest { fenced }).await).unwrap();
    }

    /// Stores a user with all permissions in `/`. With an empty Argon2id `hash` the user has no password.
    pub(crate) fn add_user(&self, name: &str, hash: &str) {
        let [name, password_hash, vhost, all] = [name, hash, "/", ".*"].map(str::to_owned);
        let algorithm = wire::HashAlgorithm::Argon2id.into();
        let user = wire::UserDefinition { name: name.clone(), algorithm, password_hash, ..Default::default() };
        let permission =
            wire::PermissionDefinition { user: name, vhost, configure: all.clone(), write: all.clone(), read: all };
        self.apply([Change::AddUser(user), Change::SetPermission(permission)]);
    }

    pub(crate) fn add_vhost(&self, name: &str) {
        self.apply([Change::AddVhost(wire::VhostDefinition { name: name.to_owned(), ..Default::default() })]);
    }

    fn apply<const N: usize>(&self, changes: [Change; N]) {
        let changes = changes.map(|change| wire::AdminChange { change: Some(change) }).into();
        let reply = self.control(async |mut control| control.administer(wire::AdministerRequest { changes }).await);
        for outcome in reply.unwrap().outcomes {
            assert_eq!(outcome.kind(), wire::admin_outcome::Kind::Changed, "{}", outcome.why);
        }
    }

    /// The broker's current status.
    pub(crate) fn status(&self) -> Result<wire::Status, tonic::Status> {
        self.control(async |mut control| {
            let mut stream = control.watch(wire::WatchRequest { interval_ms: 0 }).await?;
            let first =
                stream.get_mut().message().await?.ok_or_else(|| tonic::Status::unavailable("it said nothing"))?;
            Ok(tonic::Response::new(first))
        })
    }

    fn control<T>(
        &self,
        call: impl AsyncFnOnce(ControlClient<Channel>) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T, tonic::Status> {
        self.over_grpc(async |channel| call(ControlClient::new(channel)).await)
    }

    pub(crate) fn prepare_hibernation(&self) {
        let request = wire::PrepareHibernationRequest {};
        self.over_grpc(async |channel| HibernationClient::new(channel).prepare(request).await).unwrap();
    }

    pub(crate) fn over_grpc<T>(
        &self,
        call: impl AsyncFnOnce(Channel) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T, tonic::Status> {
        self::call(self.settings.grpc, &self.settings.tls, call)
    }
}

/// Makes one gRPC call to a loopback port, with the certificates in `tls_dir`.
pub(crate) fn call<T>(
    port: u16,
    tls_dir: &std::path::Path,
    call: impl AsyncFnOnce(Channel) -> Result<tonic::Response<T>, tonic::Status>,
) -> Result<T, tonic::Status> {
    let read = |file: &str| std::fs::read(tls_dir.join(file)).unwrap();
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(read("ca.crt")))
        .identity(Identity::from_pem(read("tls.crt"), read("tls.key")))
        .domain_name("localhost");
    let endpoint = Endpoint::from_shared(format!("https://{}", loopback(port))).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let channel = endpoint.tls_config(tls).unwrap().connect_lazy();
        let answer = tokio::time::timeout(PATIENCE, call(channel)).await;
        let answer = answer.map_err(|_| tonic::Status::deadline_exceeded("no answer"))??;
        Ok(answer.into_inner())
    })
}
