// SPDX-License-Identifier: Apache-2.0
//! Finishes jobs through the example's grid.rs. failover.py describes the arguments.
use mcomp_example::{Client, Grid, POLL_MS, api::operation::Kind, api::*};
use std::error::Error;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let grid = Grid::new(&format!("http://{}", args[0]), None)?;
    let take = TakeJobRequest {
        queue: "work".into(),
        wait_ms: POLL_MS,
        ..Default::default()
    };
    let call = |mut client: Client, request| async move { client.take_job(request).await };
    let mut left: u32 = args[1].parse()?;
    while left > 0 {
        if let Some(Job { job_token, .. }) = grid.retry(POLL_MS, take.clone(), call).await?.job {
            let finish = Kind::FinishJob(FinishJobRequest { job_token });
            left -= u32::from(grid.transact(vec![finish]).await?.committed);
        }
    }
    Ok(())
}
