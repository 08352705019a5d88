// SPDX-License-Identifier: Apache-2.0
//! Adds a job, takes it, and finishes it in one transaction with its result. Needs `protoc`.
//!
//! ```text
//! mkdir -p proto && cp /usr/share/mcomp/proto/mcomp/api/v1/api.proto proto
//! cargo run -q http://127.0.0.1:7100,http://127.0.0.1:7101,http://127.0.0.1:7102
//! ```
//!
//! For TLS, write `https`, and add four arguments: `demo tls/ca.crt tls/user-bo.crt tls/user-bo.key`.
use mcomp_example::{Client, Grid, POLL_MS, api::operation::Kind, api::*, load_tls};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let grid = match &args[..] {
        [urls] => Grid::new(urls, None)?,
        [urls, name, ca, cert, key] => Grid::new(urls, Some(load_tls(name, ca, cert, key)?))?,
        _ => return Err("usage: mcomp-example URL[,URL...] [GRID CA CERT KEY]".into()),
    };

    let put = Kind::PutJob(PutJobRequest {
        queue: "mails".into(),
        value: Some(Value {
            kind: Some(value::Kind::Text("ana".into())),
        }),
        ..Default::default()
    });
    grid.transact(vec![put]).await?;

    let take = TakeJobRequest {
        queue: "mails".into(),
        wait_ms: POLL_MS,
        ..Default::default()
    };
    let call = |mut client: Client, request| async move { client.take_job(request).await };
    let job = loop {
        if let Some(job) = grid.retry(POLL_MS, take.clone(), call).await?.job {
            break job;
        }
    };

    let record = Kind::Put(PutRequest {
        dictionary: "sent".into(),
        key: job.id.to_string(),
        value: job.value,
        ..Default::default()
    });
    let finish = Kind::FinishJob(FinishJobRequest {
        job_token: job.job_token,
    });
    let committed = grid.transact(vec![record, finish]).await?.committed;
    println!("job {} finished: {committed}", job.id);
    Ok(())
}
