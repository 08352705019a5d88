// SPDX-License-Identifier: Apache-2.0
//! Adds a job, takes it, and finishes it in one transaction with its result. Needs `protoc`.
//!
//! ```text
//! mkdir -p proto && cp /usr/share/mcomp/proto/mcomp/api/v1/api.proto proto
//! cargo run -q http://127.0.0.1:7100
//! ```
pub mod api {
    tonic::include_proto!("mcomp.api.v1");
}
use api::{grid_service_client::GridServiceClient, operation::Kind, *};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("give the URL of a node")?;
    let mut grid = GridServiceClient::connect(address).await?;

    grid.put_job(PutJobRequest {
        queue: "mails".into(),
        value: Some(Value {
            kind: Some(value::Kind::Text("ana".into())),
        }),
        ..Default::default()
    })
    .await?;

    let take = TakeJobRequest {
        queue: "mails".into(),
        wait_ms: 30_000,
        ..Default::default()
    };
    let job = loop {
        if let Some(job) = grid.take_job(take.clone()).await?.into_inner().job {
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
    let request = TransactRequest {
        operations: [record, finish]
            .map(|kind| Operation { kind: Some(kind) })
            .into(),
        idempotency_key: None,
    };
    let committed = grid.transact(request).await?.into_inner().committed;
    println!("job {} finished: {committed}", job.id);
    Ok(())
}
