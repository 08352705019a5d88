// SPDX-License-Identifier: Apache-2.0
//! Makes the calls of stock.py through the generated client. That file describes the arguments and the lines.
pub mod api {
    tonic::include_proto!("mcomp.api.v1");
}
use api::grid_service_client::GridServiceClient;
use prost::Message;
use std::{error::Error, fs::read};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|i| u8::from_str_radix(&text[i..i + 2], 16).unwrap())
        .collect()
}

fn to_request<T: Message + Default>(bytes: &[u8]) -> tonic::Request<T> {
    let mut request = tonic::Request::new(T::decode(bytes).unwrap());
    request.set_timeout(std::time::Duration::from_secs(240));
    request
}

fn print_response(response: impl Message) {
    println!("response {}", to_hex(&response.encode_to_vec()));
}

async fn call(
    grid: &mut GridServiceClient<Channel>,
    name: &str,
    bytes: &[u8],
) -> Result<(), tonic::Status> {
    macro_rules! dispatch {
        ($($name:ident => $method:ident,)*) => {
            match name {
                $(stringify!($name) => print_response(grid.$method(to_request(bytes)).await?.into_inner()),)*
                "FetchSnapshot" => {
                    let mut stream = grid.fetch_snapshot(to_request(bytes)).await?.into_inner();
                    while let Some(response) = stream.message().await? {
                        print_response(response);
                    }
                }
                _ => panic!("add {name} to driver.rs"),
            }
        };
    }
    dispatch! {
        Read => read,
        Write => write,
        GetGrid => get_grid,
        TakeSnapshot => take_snapshot,
        TakeLabeledSnapshot => take_labeled_snapshot,
        DeleteLabel => delete_label,
        ListSnapshots => list_snapshots,
        RestoreSnapshot => restore_snapshot,
        Get => get,
        Put => put,
        Delete => delete,
        Increment => increment,
        SetTtl => set_ttl,
        Scan => scan,
        Clear => clear,
        RateLimit => rate_limit,
        PutJob => put_job,
        TakeJob => take_job,
        RenewJob => renew_job,
        FinishJob => finish_job,
        RetryJob => retry_job,
        GetJob => get_job,
        CancelJob => cancel_job,
        ListJobs => list_jobs,
        RetryFailedJobs => retry_failed_jobs,
        DeleteFailedJobs => delete_failed_jobs,
        AppendLog => append_log,
        ReadLog => read_log,
        GetRows => get_rows,
        SearchRows => search_rows,
        Transact => transact,
        Batch => batch,
        AcquireLock => acquire_lock,
        RenewLock => renew_lock,
        ReleaseLock => release_lock,
        WatchLock => watch_lock,
        CreateResource => create_resource,
        DescribeResource => describe_resource,
        DropResource => drop_resource,
    }
    Ok(())
}

async fn connect(args: &[String]) -> Result<Channel, Box<dyn Error>> {
    if let [address, name, ca, cert, key] = args {
        let tls = ClientTlsConfig::new()
            .domain_name(name)
            .ca_certificate(Certificate::from_pem(read(ca)?))
            .identity(Identity::from_pem(read(cert)?, read(key)?));
        let endpoint = Channel::from_shared(format!("https://{address}"))?;
        return Ok(endpoint.tls_config(tls)?.connect().await?);
    }
    let endpoint = Channel::from_shared(format!("http://{}", args[0]))?;
    Ok(endpoint.connect().await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let mut grid = GridServiceClient::new(connect(&args).await?);
    for line in std::io::stdin().lines() {
        let line = line?;
        let (name, request) = line.split_once(' ').ok_or("malformed line")?;
        match call(&mut grid, name, &from_hex(request)).await {
            Ok(()) => println!("status 0  "),
            Err(status) => {
                let outcome = status.metadata().get("mcomp-outcome");
                let outcome = outcome.map_or(Ok(""), |value| value.to_str())?;
                let message = to_hex(status.message().as_bytes());
                println!("status {} {outcome} {message}", status.code() as i32);
            }
        }
    }
    Ok(())
}
