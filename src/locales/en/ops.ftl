## Suggestions for a wrong name.

name-in-group = { $name } of the group { $group }
name-in-namespace = { $name } in the namespace { $namespace }
match-separator = ,{" "}
matches-omitted = { $matches } ({ $more } more not shown)
id-of-namespace = { $id }, the id of "{ $name }"

## Warnings of plans

plan-no-instance-left = No instance of { $service } will be available.
plan-no-instance-left-in-clusters = No instance of { $service } will be available to clients that ask for the clusters { $clusters }.
plan-removes-config-in-use = Clients that still listen: { $listeners }. A Spring application keeps the values that it has, and fails only at its next start. One config in use is { $config }.
plan-overwrites = Configs in use that are overwritten: { $configs }. Listeners that get the new content at once: { $listeners }.
plan-replaces-many = Configs whose content is replaced: { $configs }. Listeners that get the new content at once: { $listeners }. Make sure that these contents are meant for this namespace. A directory can declare its namespace in the file .namespace.
revert-changed-since = { $author } has changed it since
revert-change-dropped = the history no longer has this change
revert-incomplete = The revert may be incomplete. Both the audit log and the config history may have dropped changes of the request, or its changeset id is not unique.
revert-history-trimmed = the history no longer has its previous version
plan-not-revertible = This cannot be fully reverted. The config history is full, and would drop the current version of { $config } (affected configs: { $configs }). Export the namespace first.
plan-closes-connections = This closes { $connections } with { $instances } ({ $names }).
plan-one-connection = 1 connection
plan-connections = { $count } connections
plan-one-instance = 1 instance
plan-instances = { $count } instances
plan-rejects-http = HTTP clients that will be denied: { $count } ({ $names }). Instances that depend on their heartbeats will expire.
plan-clients-unknown = Not all clients could be counted, so more of them may be affected.
plan-unreadable = The preview omits changes that you have no permission to read.
plan-changed-meanwhile = Someone else has changed { $names } in the meantime. This would overwrite their change.
plan-ends-earlier = This shortens the current maintenance or password rotation of { $names }.
plan-invalid-syntax = These configs have invalid syntax, so applications may fail to load them: { $names }

## `roster doctor`: what each node finds

check-peer-compatibility = All nodes need compatible releases, the same `cluster_name` and `peer_secret`, and valid certificates from one CA. `roster cert create` uses the CA in its output directory, and creates a new one if there is none.
certificate-rejected = the new certificate for { $users } was rejected: { $why }
fix-certificate-files = Fix its files. The node still uses the previous certificate, but would fail to restart.
never-responded = has never responded
silent-for-seconds = has not responded for { $seconds } s
node-down = { $address } is down: it { $silence }
check-or-remove-node = Check that its machine is running and that the other nodes can reach its cluster port. If it is permanently lost, use `roster cluster remove { $address }`.
bring-node-back = Check that its machine is running and that the other nodes can reach its cluster port. Only if a majority of voters is permanently lost, use `roster cluster recover` on one remaining node.
check-network-and-load = Check the network between the nodes, and the load of that machine.
clock-skew = there is a large clock skew between { $address } and this node
synchronize-clocks = Synchronize all clocks with NTP.
repair-disk = If the disk is full or has failed, repair it and restart the node. Keep the data directory (docs/guides/recover.md).
stop-or-add-removed-node = This node was removed from the cluster. Stop it, or let it join again with `roster cluster add`.
check-bootstrap = At the first start, all nodes in `peers` must run and reach each other. To join later, a node needs a leader.
no-leader = the cluster has no leader, so persistent instances, configs and settings cannot be changed
node-outside-group = this node is not participating in the Raft group: { $why }
health-unknown = the health of { $address } is unknown, because it runs another release
store-stalled = the disk of { $address } is stalled, so the node does not vote
check-disk = Check the disk and its load. The node votes again as soon as the disk responds.
cpu-starved = { $address } is starved of CPU time, so its responses are late
give-node-cpu = Raise the node's CPU limit, or move it to a less busy machine. Also check whether the machine is swapping.
port-blocked = { $address } cannot open port { $port }, so it serves no clients there: { $error }
free-port = Stop the process that uses port { $port }. The node then opens the port by itself. Do not restart the node before that, because it would not start.
read-replica = { $address } may have recent changes only in memory, because its link with the leader is broken, or its store is behind
node-cut-off = { $address } is cut off from the majority of the voters
check-cluster-port = The other voters have a quorum. Check the firewall rules for the cluster port, and do not restart another node yet.
node-catching-up = { $address } is catching up with the other nodes
wait-for-catch-up = Do not stop another node until `roster cluster ok-to-stop` allows it. If this persists, check the node's disk, load and network.
stale-persistent-data = { $address } cannot reach a leader, so its configs and persistent instances may be stale
restore-quorum = A majority of the voters must run and reach each other.
origin-stale = the list of { $origin } is stale, and { $seconds } s old{ $why }
mirroring-failed = this node cannot mirror instances to { $origin }{ $why }
origin-differs = { $count } items differ from { $origin }, such as { $first }
details-for-admins = (only admins see the details)
check-origin-status = See `{ $command }`. The last list stays in use.
keep-providers-running = Do not stop any provider until this ends. Do not disable providers in Nacos either, because they would stay hidden when they return.
failover-active = failover: the subscribers of { $count } services, such as { $first }, use the site { $site } instead of their own
restore-local-instances = Bring back the instances of this site. `roster site status` names the services.
upgrade-other-nodes = Upgrade the other nodes. All members must run.
upgrade-unfinished = the upgrade from cluster version { $version } to { $newest } is not finished
finish-upgrade = When all members run the new release and you need no rollback, run `roster cluster finish-upgrade`.
no-provider = clients such as { $example } subscribe to { $name } in group { $group } of namespace { $namespace }, but nobody registers it
start-service-or-fix-name = Its provider may be down: run `{ $command }`, and start it. If it is running, compare its name, group and namespace with those in the clients.
namesakes = Services with this name have instances: { $services }.
service-in-place = { $name } in group { $group } of namespace { $namespace }
removed-config-in-use = { $who } removed the config { $config }, but clients still listen to it
restore-removed-config = An application that needs it will fail at its next start. To restore it, run `{ $command }`. Otherwise remove it from the settings of these clients.
rollout-staging = { $who } has begun a rollout of { $config }, which has selected no host yet
rollout-running = { $who } is rolling out { $config }: step { $step } of { $steps }, selected hosts: { $hosts }
await-rollout = Wait until the rollout has finished. To end it and restore the old content, run `{ $command }`.
rollout-abandoned = { $who } has abandoned the rollout of { $config } at step { $step } of { $steps }; hosts with the new content: { $hosts }
resume-rollout = Nothing watches these hosts. To continue, repeat the command that started the rollout. To restore the old content, run `{ $command }`.
secret-withheld = { $address } of { $name } in group { $group } of namespace { $namespace } only gets a TCP check: its health check has secrets, and the user who registered it may not read them
allow-secret-recipient = If you trust the instance, register it as an admin, or add its address or network to the recipients of the health check, in the service's settings or with `roster service check --send-secrets-to`. Otherwise deregister it.
all-instances-lost = { $name } in group { $group } of namespace { $namespace } lost all its instances
no-available-instance = { $name } in group { $group } of namespace { $namespace } has no available instance: all are unhealthy, disabled or have weight 0 (instances: { $count })
run-explain = `{ $command }` shows why.
more-findings = there are more findings of the kind `{ $kind }`: each node names only { $count }
fix-listed-findings = Fix the listed problems, and check again.
name-too-long-for-cache = clients such as { $ip } ({ $agent }) cannot cache the list of { $name } in group { $group } of namespace { $namespace } on disk, because the name is too long
shorten-service-name = If such a client starts while no node is reachable, it does not find the service. Choose a shorter name.
user = user { $user }
new-connections-from-source = new connections from { $source }
new-connections = new connections
caller-share-with-example = { $caller } with { $percent } %, for example from { $host } ({ $program })
caller-share = { $caller } with { $percent } %
node-overloaded = this node is overloaded, and busy connections wait { $millis } ms. Its heaviest callers: { $callers }
check-heaviest-callers = Look for a request loop in these callers. If their load is normal, give the node more CPU (docs/concepts/overload.md).
client-ignores-pushes = the client at { $host } ({ $program }) has never acknowledged a push, so its lists are stale
client-uses-locks = the client at { $host } ({ $program }) uses the distributed locks of Nacos, which Roster does not serve
client-uses-ai = the client at { $host } ({ $program }) uses an AI feature of Nacos that Roster does not serve, such as prompts, skills or drafts
keep-nacos-for-feature = Point this part of the application at Nacos, or disable it (docs/reference/differences.md).
client-token-expired = the client at { $host } ({ $program }) has an expired token of { $identity }, so it loses its instances and subscriptions when it reconnects
old-password-in-use = clients still use an old password of the user { $user }, which expires at { $at }
deploy-new-password = Give them the new password before then, or they lose their instances. `roster user rotations` lists them, and `roster user extend-rotation` gives you more time.
access-lost = an expired or revoked password or permission has disconnected providers, such as those of { $name } in group { $group } of namespace { $namespace } (missing instances: { $instances }, services: { $services })
restore-access = `roster audit` shows the change. Give the clients a valid password or the permission, and restart those that do not return.
restart-with-new-token = Restart it with a new token before you restart its node. Let it renew its tokens, or give it a local user. Rebalancing does not move it.
upgrade-go-sdk = Upgrade nacos-sdk-go to 2.3.5 or later. Version 2.2.9 drops all pushes, and calls itself v2.2.7.
check-sdk-log = Look for errors in the log of its SDK.
instance-flapping = { $address } of { $name } in group { $group } of namespace { $namespace } is flapping
requests-denied = requests from { $from } for { $operation } on { $target } were denied (count: { $count }): { $why }
fix-client-credentials = Check the client's credentials and its user's permissions (docs/guides/authentication.md), or stop the client.
certificate-expired = the certificate for { $users } has expired
certificate-expiring = the certificate for { $users } expires in { $days } days
renew-certificate = Renew its files. The node loads them without a restart.

## `roster doctor`: what a comparison of nodes finds

auth-settings-differ = nodes differ in the setting `auth` or `anonymous_namespaces`: { $modes }
nodes-unencrypted = Some nodes encrypt their data, but these store it unencrypted: { $nodes }
memory-low = { $address } may run out of memory: { $used } MiB of its limit of { $limit } MiB are in use, and a peak can need { $required } MiB
raise-memory-limit = Raise the memory limit of its container or unit to { $advised } MiB or more. All nodes hold the same data, so raise theirs too; see docs/guides/monitor.md.
storage-low-cluster = the cluster's persistent data uses { $percent } % of its limit of { $limit } bytes
storage-low-namespace = the persistent data of namespace { $namespace } uses { $percent } % of its quota of { $limit } bytes
storage-low-repairs = the drains and overrides of namespace { $namespace } use { $percent } % of their reserve of { $limit } bytes
storage-low-rollbacks = the config rollbacks of namespace { $namespace } use { $percent } % of their reserve of { $limit } bytes
storage-low-logouts = single sign-on logouts use { $percent } % of their limit of { $limit } bytes
raise-storage-bytes = At the limit, changes that need more space are rejected. Delete unused data, or give all nodes more memory and raise max_storage_bytes; see docs/concepts/overload.md.
raise-storage-quota = At the limit, changes that need more space are rejected. Delete unused data, or raise storage_quota on all nodes; see docs/concepts/overload.md.
limit-near = the limit { $name } is at { $percent } % ({ $used } of { $limit })
limit-near-with-holder = the limit { $name } is at { $percent } % ({ $used } of { $limit }). The largest holder is { $holder }
holder-cluster = the cluster
holder-client = client { $client }
holder-origin = origin { $origin }
holder-namespace = namespace { $namespace }
raise-limit = At the limit, new work of this holder is rejected. Look for a leak or a loop. If the load is normal, raise { $setting }; see docs/reference/limits.md.
stay-below-limit = At the limit, new work of this holder is rejected. The limit is fixed, so remove what is not used; see docs/reference/limits.md.
shared-audience = Single sign-on accepts the audience `account`. Keycloak puts it into the tokens for all applications, so each of them can act in Roster as its users.
add-audience-mapper = Add an audience mapper to Roster's clients, and remove `account` from oidc_audiences; see docs/guides/single-sign-on.md.
exports-paused = this cluster was restored or recovered, so it does not write to the origin { $origin }, whose callers miss Roster's changes
resume-exports = If this cluster replaces the original one, run `roster cluster resume-exports`. In a rehearsal, do nothing.
published-secret = the peer secret is an example from Roster's documentation, so anybody who can reach the cluster port can read and change all data
published-password = the password of the admin nacos is an example from Roster's documentation, so anybody who can reach a node can read and change all data
change-admin-password = Change it with `roster user set-password nacos`, and end all sessions with `roster user rotate-token-key --revoke`.
published-secret-redacted = an admin must change a security setting
change-peer-secret = Change the secret with two rolling restarts; see docs/guides/tls.md#change-the-shared-secret.
awaiting-registrations = the cluster was just restored or recovered, so ephemeral instances may be missing, and clients get errors instead of empty lists
wait-for-registrations = Wait for one lease, about a minute. Running applications register again by themselves.
key-file-unusable = { $address } would fail to restart with its key file: { $error }
restore-key-file = Put the key that the node uses back into its key file before the node stops; see docs/guides/encryption.md.
distribute-key-file = Give all nodes the key file; see docs/guides/encryption.md.
align-auth-settings = Give all nodes the same value. One node without `auth = on` lets everybody change the whole cluster.
check-migration-status = `roster migrate status` shows the details.
migration-blocker = the migration has the blocker { $summary }
node-unresponsive = { $node } does not answer other nodes
check-log-and-load = Check its log and its load.
instance-lists-differ = nodes have different lists of instances: { $groups }
check-replication = Check the network between them. `roster status --wide` on each node shows what it is missing.

## Losses of instances

place-host = on the host { $host }
place-zone = in the zone { $zone }
place-node = with the node { $node }
loss-of-applications = { $count } applications lost { $lost } instances { $ago } ago { $place }
loss-at-place = { $what } { $place }
loss-of-only-instance = { $name } lost its only instance { $ago } ago
loss-of-instances = { $name } lost { $lost } of { $had } instances { $ago } ago
loss-all-disabled = all instances of { $name } were disabled, drained or set to weight 0 { $ago } ago
loss-and-effect = { $what }; { $hurt }
loss-with-failover = { $what }; { $hurt }; failover to the site { $sites }
loss-common-cause = Each instance was lost for the same reason. { $why }
pronoun-singular = it
pronoun-plural = them
no-subscribers = nobody subscribes to { $it }
one-subscriber = 1 client subscribes to { $it }
subscribers = { $subscribers } clients subscribe to { $it }
one-former-caller = 1 client called { $it } before the loss, and is gone too
former-callers = { $former_callers } clients called { $it } before the loss, and are gone too
one-calling-application = 1 application calls { $it }
calling-applications = { $count } applications call { $it }
at-least = at least { $effect }
callers-unknown = it is unknown who calls { $it }
read-without-subscription = clients read { $it } without a subscription
config-published = { $who } published version { $revision } of { $name }.
departed-after-config = Probable cause: { $change } A client on the host of { $address } received this change and disconnected, and the instance became unavailable { $delay } after the change.
registration-denied = A registration of { $name } from { $from } was denied at { $at } (attempts: { $count }).
write-permission-missing = The user { $user } does not have write permission on `{ $resource }`. An admin can grant it with `roster role grant`.
credentials-invalid = The client had no valid credentials. It needs a user with write permission on `{ $resource }`.
provider-down-or-misplaced = Its provider may be down, or may register in another namespace or group.
config-removed = { $who } removed { $name }.
gray-published = { $who } published the gray release { $gray } of { $name }.
gray-stopped = { $who } stopped the gray release { $gray } of { $name }.
possible-cause = Possible cause: { $what } A client on the same host received it, and the first instance was lost { $delay } later.
config-changed-since = { $text } It has been changed again since.

## What the audit log lacks

audit-node-removed = The node { $node } was removed or replaced, so its audit log before { $time } is incomplete. Successful changes were kept, but denied requests may be missing.
audit-entries-trimmed = The node { $node } has dropped old entries of its busiest users, up to { $time }.
audit-records-trimmed = Records of successful changes before { $time } were dropped. Those changes are only listed if their node still has its own entry.
audit-records-unavailable = This node does not have the replicated records of successful changes, so only entries from the nodes that responded are listed. Ask another node.

## Origins

exports-frozen = a Nacos node has stopped or is cut off, so Roster's instances are frozen in Nacos until { $until }, or longer if its nodes restart; they receive traffic even if they stop or drain
