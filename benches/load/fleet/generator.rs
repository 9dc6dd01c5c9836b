//! A process that runs some clients of the fleet.
//!
//! It reads one [`Step`] from each line of its standard input, performs it, and writes a
//! [`GeneratorReport`] as one line to its standard output. Both are JSON. It ends when its input
//! ends, so it never outlives `roster bench fleet`.

use std::{
    collections::BTreeMap,
    process::{ExitCode, Stdio},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use futures_util::{StreamExt, stream};
use roster_harness::client::{CallCounters, CallError, NacosClient, PushCallback, SharedInflater};
use roster_process::{terminal::print, this_program};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    task::block_in_place,
    time::{self, Instant},
};

use super::{
    instance::instance,
    layout::ClientRole,
    lists::{HeldLists, PushParser, RunningClients},
};
use crate::{session::BenchTarget, verdict::SchedulingProbe};

/// Clients that register, or subscribe, at the same time.
const STARTING_AT_ONCE: usize = 64;
const POLL: Duration = Duration::from_millis(20);

/// A client of the fleet, and the node that it connects to.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FleetClient {
    pub(super) number: u32,
    pub(super) role: ClientRole,
    pub(super) node: usize,
}

/// What a generator does next.
#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    /// These clients of any process count as running. Each is its number and the service that it
    /// publishes.
    Start(Vec<(u32, usize)>),
    /// These clients connect from this process, and register their instances.
    Register(Vec<FleetClient>),
    /// The clients of the last `Register` subscribe.
    Subscribe,
    /// These clients of any process no longer count as running.
    Stop(Vec<(u32, usize)>),
    /// The clients with these numbers close their connections, if they are in this process.
    Disconnect(Vec<u32>),
    /// Waits until all lists are right. Each client that still has a wrong list after `wait` is
    /// counted as lost.
    Converge { wait: Duration },
    /// This node is about to be killed, so later failures of its connections are no errors.
    ExpectKill { node: usize },
}

/// The counters of a generator since its start, and its recent scheduling delay.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct GeneratorReport {
    /// The lists that its clients have got, in pushes and in the responses to subscriptions.
    pub(super) lists: u64,
    /// The bytes of all responses and pushes, without compression.
    pub(super) plain_bytes: u64,
    /// The bytes that it has read from its sockets.
    pub(super) wire_bytes: u64,
    /// The numbers of failed calls, of wrong answers and of lost lists.
    pub(super) failures: (u64, u64, u64),
    /// The first texts of these failures.
    pub(super) notes: Vec<String>,
    /// The longest time that a task has waited for a thread, since the previous report.
    pub(super) max_delay: Duration,
}

impl GeneratorReport {
    fn add_failures(&mut self, tally: &CallCounters) {
        let (errors, wrong, lost) = tally.failures();
        self.failures.0 += errors;
        self.failures.1 += wrong;
        self.failures.2 += lost;
        self.notes.extend(tally.notes());
    }
}

/// A generator, as the process that started it sees it. Dropping it kills the generator.
pub(super) struct GeneratorProcess {
    _child: Child,
    steps: ChildStdin,
    reports: Lines<BufReader<ChildStdout>>,
}

impl GeneratorProcess {
    /// Starts this program again, as a generator for the nodes of `target`.
    pub(super) fn start(target: &BenchTarget) -> Result<Self> {
        let mut command = Command::new(this_program()?);
        let timeout = humantime::format_duration(target.timeout).to_string();
        command.args(["bench", "fleet-generator"]);
        command.args(["--servers", &target.name, "--timeout", &timeout]);
        if !target.node(0).address.accepts_gzip {
            command.arg("--no-gzip");
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true);

        let mut child = command
            .spawn()
            .context("cannot start a generator process")?;
        let steps = child.stdin.take().expect("it is piped");
        let reports = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        Ok(Self {
            _child: child,
            steps,
            reports,
        })
    }

    /// Lets the generator perform a step, and waits for its report. Fails if the generator ends
    /// instead.
    pub(super) async fn perform(&mut self, step: &Step) -> Result<GeneratorReport> {
        self.steps
            .write_all((serde_json::to_string(step)? + "\n").as_bytes())
            .await?;
        let report = self
            .reports
            .next_line()
            .await?
            .context("a generator process has ended; its error is above")?;
        Ok(serde_json::from_str(&report)?)
    }
}

/// Runs `roster bench fleet-generator`: performs the steps from the standard input, until that ends
/// or a client cannot register or subscribe.
pub(crate) async fn serve(target: &BenchTarget) -> Result<ExitCode> {
    let mut generator = Generator::new(target);
    while let Some(line) = block_in_place(|| std::io::stdin().lines().next()) {
        generator.perform(serde_json::from_str(&line?)?).await?;
        print(format_args!(
            "{}",
            serde_json::to_string(&generator.report())?
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The clients of this process.
struct Generator<'a> {
    target: &'a BenchTarget,
    clients: BTreeMap<u32, ConnectedClient>,
    /// The clients that have registered, and are still to subscribe.
    registered: Vec<FleetClient>,
    running: Arc<RunningClients>,
    inflater: Arc<SharedInflater>,
    parser: Arc<PushParser>,
    probe: SchedulingProbe,
    /// Counts wrong and lost lists.
    tally: Arc<CallCounters>,
    /// For each node, counts the traffic and the failures of the connections to it.
    node_tallies: Vec<Arc<CallCounters>>,
    killed: Option<usize>,
    subscriptions: u64,
}

struct ConnectedClient {
    lists: Arc<HeldLists>,
    connection: Arc<NacosClient>,
}

/// The name of the service with this number. Each run has a new cluster, so the names can always be
/// the same.
fn service_name(number: usize) -> String {
    format!("fleet-service-{number:05}")
}

impl<'a> Generator<'a> {
    fn new(target: &'a BenchTarget) -> Self {
        Self {
            target,
            clients: BTreeMap::new(),
            registered: Vec::new(),
            running: Arc::default(),
            inflater: Arc::default(),
            parser: Arc::default(),
            probe: SchedulingProbe::start(),
            tally: Arc::default(),
            node_tallies: (0..target.size()).map(|_| Arc::default()).collect(),
            killed: None,
            subscriptions: 0,
        }
    }

    /// Carries out one step. `Start` and `Stop` only note which instances the lists must have;
    /// `Register` and `Disconnect` open and close the connections.
    async fn perform(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Start(clients) => {
                let mut running = self.running.by_service.write();
                for (number, service) in clients {
                    running
                        .entry(service_name(service).into())
                        .or_default()
                        .insert(number);
                }
            }
            Step::Stop(clients) => {
                let mut running = self.running.by_service.write();
                for (number, service) in clients {
                    running
                        .entry(service_name(service).into())
                        .or_default()
                        .remove(&number);
                }
            }
            Step::Register(clients) => self.register(clients).await?,
            Step::Subscribe => self.subscribe().await?,
            Step::Disconnect(numbers) => {
                for number in numbers {
                    self.clients.remove(&number);
                }
            }
            Step::Converge { wait } => self.converge(wait).await,
            Step::ExpectKill { node } => {
                // The node's counters are ignored from now on, but earlier failures still count.
                for note in &self.node_tallies[node].notes() {
                    self.tally.error(note);
                }
                self.killed = Some(node);
            }
        }
        Ok(())
    }

    /// Connects each client to its node, and registers its instance. A client that was connected
    /// before keeps its lists.
    async fn register(&mut self, clients: Vec<FleetClient>) -> Result<()> {
        let registrations = clients.iter().map(|client| self.register_client(client));
        let connected = run_all(registrations).await?;
        self.clients.extend(connected);
        self.registered = clients;
        Ok(())
    }

    /// Connects and registers one client, and returns it with its number. The future borrows
    /// nothing, so that it can run as a task.
    fn register_client(
        &self,
        client: &FleetClient,
    ) -> impl Future<Output = Result<(u32, ConnectedClient), CallError>> + use<> {
        let FleetClient { number, node, .. } = *client;
        let service = client.role.publishes;
        let address = self.target.node(node).address.clone();
        let tally = self.node_tallies[node].clone();

        // A client that reconnects keeps its lists.
        let lists = match self.clients.get(&number) {
            Some(previous) => previous.lists.clone(),
            None => Arc::new(HeldLists::new(self.running.clone(), self.tally.clone())),
        };
        let on_push = on_push(self.parser.clone(), lists.clone(), self.tally.clone());
        let inflater = self.inflater.clone();

        async move {
            let connection = NacosClient::connect_in_fleet(&address, inflater, tally, on_push);
            let connection = Arc::new(connection.await?);
            connection
                .register(&service_name(service), &instance(number, service))
                .await?;
            Ok((number, ConnectedClient { lists, connection }))
        }
    }

    /// Lets the clients that have just registered subscribe, each to one service after the other.
    async fn subscribe(&mut self) -> Result<()> {
        let clients = std::mem::take(&mut self.registered);
        self.subscriptions += clients
            .iter()
            .map(|client| client.role.subscribes.len() as u64)
            .sum::<u64>();
        let subscribe = |client: FleetClient| {
            let lists = self.clients[&client.number].lists.clone();
            let connection = self.clients[&client.number].connection.clone();
            async move {
                for service in client.role.subscribes {
                    lists.offer(connection.subscribe(&service_name(service)).await?.into());
                }
                Ok(())
            }
        };
        run_all(clients.into_iter().map(subscribe)).await.map(drop)
    }

    /// Waits until the lists of each client have exactly the instances of the running clients. Each
    /// client that still has a wrong list after `wait` is counted as lost, which makes the run
    /// fail.
    async fn converge(&self, wait: Duration) {
        let until = Instant::now() + wait;
        for client in self.clients.values() {
            while let Some(service) = client.lists.outdated() {
                if Instant::now() >= until {
                    self.tally.lost(&format!(
                        "{service}: a subscriber has a wrong list after {wait:?}"
                    ));
                    break;
                }
                time::sleep(POLL).await;
            }
        }
        self.running.settle();
    }

    /// Sums up the traffic with all nodes, and all failures but those at the killed node.
    fn report(&self) -> GeneratorReport {
        let mut report = GeneratorReport {
            lists: self.subscriptions,
            max_delay: self.probe.take_max_delay(),
            ..GeneratorReport::default()
        };

        for (node, tally) in self.node_tallies.iter().enumerate() {
            let counts = tally.counts();
            report.lists += counts.pushes;
            report.plain_bytes += counts.reply_bytes + counts.push_bytes;
            report.wire_bytes += counts.wire_bytes;
            if self.killed != Some(node) {
                report.add_failures(tally);
            }
        }
        report.add_failures(&self.tally);
        report
    }
}

/// Runs `calls` as tasks, at most [`STARTING_AT_ONCE`] at a time, and returns their results in the
/// order in which they ended. Fails at the first error.
async fn run_all<T: Send + 'static>(
    calls: impl Iterator<Item = impl Future<Output = Result<T, CallError>> + Send + 'static>,
) -> Result<Vec<T>> {
    let mut running = stream::iter(calls)
        .map(tokio::spawn)
        .buffer_unordered(STARTING_AT_ONCE);
    let mut done = Vec::new();
    while let Some(result) = running.next().await {
        done.push(result.context("the task of a client panicked")??);
    }
    Ok(done)
}

/// The callback that checks each push and stores it in the lists of a client.
fn on_push(
    parser: Arc<PushParser>,
    lists: Arc<HeldLists>,
    tally: Arc<CallCounters>,
) -> PushCallback {
    Arc::new(move |push| match parser.parse(&push) {
        Ok(list) => lists.offer(list),
        Err(error) => tally.wrong(&format!("cannot parse a push: {error}")),
    })
}
