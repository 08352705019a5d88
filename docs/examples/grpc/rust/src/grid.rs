// SPDX-License-Identifier: Apache-2.0
//! Calls to an mcomp grid that survive the failure of a machine. Copy this file into your project,
//! and share one `Grid` between all tasks.
use api::{grid_service_client::GridServiceClient, operation::Kind, *};
use hyper_util::client::legacy::connect::HttpConnector;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::{error::Error, fs, io, mem, sync::Mutex, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};
use tonic::{Code, Request, Response, Status};

pub mod api {
    tonic::include_proto!("mcomp.api.v1");
}

/// The `wait_ms` for long polls. A machine that hangs delays a poll by this time, plus `ATTEMPT`.
pub const POLL_MS: i32 = 5_000;

const ATTEMPT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_mins(1); // must be much less than OUTCOME_TTL_MS
const OUTCOME_TTL_MS: i64 = 600_000;
const OUTCOMES_PER_DELETE: usize = 32;
const OUTCOME_DICTIONARY: &str = "requests"; // the user needs the right to write it

pub type Client = GridServiceClient<Channel>;

pub struct Grid {
    clients: Vec<Client>,
    current: AtomicUsize, // index of the client in use, modulo their number
    outcome_deletes: Mutex<Vec<Operation>>,
}

/// Reads the PEM files for the grid of this name.
pub fn load_tls(name: &str, ca: &str, cert: &str, key: &str) -> io::Result<ClientTlsConfig> {
    Ok(ClientTlsConfig::new()
        .domain_name(format!("{name}.mcomp"))
        .ca_certificate(Certificate::from_pem(fs::read(ca)?))
        .identity(Identity::from_pem(fs::read(cert)?, fs::read(key)?)))
}

fn is_transient(error: &Status) -> bool {
    use Code::*;
    matches!(
        error.code(),
        Unavailable | DeadlineExceeded | Unknown | Aborted | Cancelled | Internal
    )
}

impl Grid {
    /// Takes a URL for each machine, separated by commas: `http://HOST:PORT`, or `https://HOST:PORT`
    /// with TLS. Calls go to the first until it fails.
    pub fn new(
        urls: &str,
        tls: Option<ClientTlsConfig>,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let scheme = if tls.is_some() { "https://" } else { "http://" };
        // Only with an explicit connector does `connect_timeout` cover the TLS handshake.
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        let mut clients = Vec::new();
        for url in urls.split(',') {
            if !url.starts_with(scheme) {
                return Err(format!("the URL {url:?} must start with {scheme}").into());
            }
            let mut endpoint = Channel::from_shared(url.to_owned())?
                .connect_timeout(Duration::from_secs(10))
                .http2_keep_alive_interval(Duration::from_secs(10));
            if let Some(tls) = &tls {
                endpoint = endpoint.tls_config(tls.clone())?;
            }
            let channel = endpoint.connect_with_connector_lazy(connector.clone());
            clients.push(Client::new(channel));
        }
        Ok(Self {
            clients,
            current: AtomicUsize::new(0),
            outcome_deletes: Mutex::default(),
        })
    }

    /// Makes a call without retrying it: a write that no transaction can hold, or a slow call.
    pub async fn attempt<M, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        limit: Duration,
        message: M,
        call: impl FnOnce(Client, Request<M>) -> F,
    ) -> Result<T, Status> {
        let index = self.current.load(Relaxed);
        let client = self.clients[index % self.clients.len()].clone();
        let mut request = Request::new(message);
        request.set_timeout(limit); // informs the server, but does not cover connecting
        let result = timeout(limit, call(client, request))
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the node did not respond")));
        if result.as_ref().is_err_and(is_transient) {
            self.current.fetch_max(index + 1, Relaxed); // calls that fail together advance only once
        }
        result.map(Response::into_inner)
    }

    /// Makes a call that is safe to repeat, at one machine after another. After `RETRY`, returns the
    /// last error. `wait_ms` is that of a long poll's message, and 0 for other calls.
    pub async fn retry<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        wait_ms: i32,
        message: M,
        call: impl Fn(Client, Request<M>) -> F,
    ) -> Result<T, Status> {
        let wait = Duration::from_millis(wait_ms.max(0) as u64);
        let start = Instant::now();
        loop {
            // Later attempts get more time, in case the grid is only slow.
            let attempt = ATTEMPT.max(start.elapsed() / 4);
            let limit = (wait + attempt).min(RETRY.saturating_sub(start.elapsed()));
            let error = match self.attempt(limit, message.clone(), &call).await {
                Err(error) if is_transient(&error) => error,
                result => return result,
            };
            sleep(attempt / 10).await;
            if start.elapsed() >= RETRY {
                return Err(error);
            }
        }
    }

    /// Applies the operations once, if their conditions hold. A response with `duplicate` has no
    /// results. After an error, the outcome is unknown.
    pub async fn transact(&self, kinds: Vec<Kind>) -> Result<TransactResponse, Status> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| Status::internal(error.to_string()))?;
        let key = format!("{:032x}", u128::from_le_bytes(random));
        let operations = kinds.into_iter().map(|kind| Operation { kind: Some(kind) });
        let message = TransactRequest {
            operations: operations.collect(),
            idempotency_key: Some(IdempotencyKey {
                dictionary: OUTCOME_DICTIONARY.into(),
                key: key.clone(),
                ttl_ms: OUTCOME_TTL_MS,
            }),
        };
        let attempts = AtomicUsize::new(0);
        let call = |mut client: Client, request| {
            attempts.fetch_add(1, Relaxed);
            async move { client.transact(request).await }
        };
        let response = self.retry(0, message, call).await?;
        if attempts.load(Relaxed) == 1 {
            self.delete_outcome(key).await; // otherwise an earlier attempt may still arrive
        }
        Ok(response)
    }

    /// Deletes an outcome that no attempt needs any more, in batches. Their dictionary then need not
    /// grow, which it cannot on a full grid.
    async fn delete_outcome(&self, key: String) {
        let kind = Some(Kind::Delete(DeleteRequest {
            dictionary: OUTCOME_DICTIONARY.into(),
            key,
            ..Default::default()
        }));
        let operations = {
            let mut deletes = self.outcome_deletes.lock().unwrap();
            deletes.push(Operation { kind });
            if deletes.len() < OUTCOMES_PER_DELETE {
                return;
            }
            mem::take(&mut *deletes)
        };
        let call = |mut client: Client, request| async move { client.batch(request).await };
        let batch = BatchRequest { operations };
        let _ = self.attempt(ATTEMPT, batch, call).await; // after an error, the outcomes expire instead
    }
}
