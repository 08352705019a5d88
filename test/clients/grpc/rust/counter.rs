// SPDX-License-Identifier: Apache-2.0
//! Counts jobs through the example's grid.rs. failover.py describes the arguments and the output.
use mcomp_example::{Client, Grid, POLL_MS, api::operation::Kind, api::*, load_tls};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{error::Error, time::Duration};

static STOPPING: AtomicBool = AtomicBool::new(false);

async fn count(grid: Grid, worker: usize) -> Result<(), tonic::Status> {
    let put = Kind::PutJob(PutJobRequest {
        queue: "work".into(),
        value: Some(Value {
            kind: Some(value::Kind::Integer(1)),
        }),
        delay_ms: 100, // so that a fault can hit a waiting TakeJob
        ..Default::default()
    });
    let take = TakeJobRequest {
        queue: "work".into(),
        wait_ms: POLL_MS,
        lease_ms: 3_000,
        ..Default::default()
    };
    let increment = Kind::Increment(IncrementRequest {
        dictionary: "counts".into(),
        key: worker.to_string(),
        delta: Some(increment_request::Delta::Integer(1)),
        ..Default::default()
    });
    let call = |mut client: Client, request| async move { client.take_job(request).await };
    while !STOPPING.load(Relaxed) {
        assert!(grid.transact(vec![put.clone()]).await?.committed);
        loop {
            if let Some(Job { job_token, .. }) = grid.retry(POLL_MS, take.clone(), call).await?.job
            {
                let finish = Kind::FinishJob(FinishJobRequest { job_token });
                if grid
                    .transact(vec![finish, increment.clone()])
                    .await?
                    .committed
                {
                    break;
                }
            }
        }
        println!("counted {worker} 0");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let tls = load_tls(&args[1], &args[2], &args[3], &args[4])?;
    let mut urls: Vec<_> = args[0]
        .split(',')
        .map(|address| format!("https://{address}"))
        .collect();
    let mut workers = tokio::task::JoinSet::new();
    for worker in 0..urls.len() {
        workers.spawn(count(
            Grid::new(&urls.join(","), Some(tls.clone()))?,
            worker,
        ));
        urls.rotate_left(1);
    }
    std::thread::spawn(|| {
        std::io::stdin().lines().next();
        STOPPING.store(true, Relaxed);
    });
    while let Some(result) = workers.join_next().await {
        result??;
    }
    println!("stopped");
    Ok(())
}
