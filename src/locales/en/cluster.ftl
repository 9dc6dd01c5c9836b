## Problems of a member of the Raft group, and what to do

diverged-from-majority = this node's persistent data differs from the majority's, perhaps because a member was rolled back
diverged-from-peers = this node's persistent data differs from the data on { $nodes }
yielding-to-foreign-cluster = this node belongs to another cluster than { $nodes }, and yields because its own has no quorum or no data
address-changed = the cluster has stored the address { $stored } for the node that is at { $current } now
foreign-nodes = these nodes answer as another cluster, because they were restored, recovered or started alone: { $nodes }
no-quorum-data-lost = there is no quorum, and these members have lost their data directories: { $nodes }
disk-nearly-full = the disk of the data directory is nearly full: { $free } MiB are free
no-quorum-members-absent = there is no quorum, because these members are not participating: { $nodes }
data-quarantined = rolled-back or damaged data was quarantined in { $path }
back-up-and-rejoin = Some changes may exist only on this node: save them with `roster backup create`. Then stop the node, rename its data directory, and let it join again.
resolve-divergence = Start all members, so that a majority decides. If there is none, back up each node, and use `roster cluster recover` on the right one.
choose-surviving-cluster = Choose the cluster whose data you keep. Stop all other nodes. Then rename their data directories, and start them with `peers` or `join`. If you want separate clusters, correct `peers` or `join`.
fix-changed-address = If other nodes can reach it at { $stored }, start it with that address in the setting `advertise`. If the other members have a leader, use `roster cluster remove { $stored }` and let it join with a new data directory. Otherwise stop it and run `roster cluster recover --data DIR --advertise { $current }`, on one node only.
fix-moved-or-copied-directory = If this data directory is a copy, stop this node. If other nodes reach it at { $stored }, start it with that address in the setting `advertise`. If it has moved and the others have a leader, use `roster cluster remove { $stored }` and let it join with a new data directory. If all nodes have moved, stop it and run `roster cluster recover --data DIR --advertise { $current }`, on one node only.
start-members-with-data = Start all members that have their data, and check that the disks of the others are mounted. If most disks are gone, use `roster cluster recover` on one node that has its data.
free-disk-space = Free up space outside the data directory. If the disk fills up, the node stops voting until it is restarted.
start-absent-members = Start them, or repair their disks or the network. Only if they are permanently lost, use `roster cluster recover` on one remaining node.
key-rotation-failed = the store could not be copied with the new key, so it keeps its old key, or stays unencrypted if it had none
running-nodes-evicted = these non-voters are running, but were evicted because no member could connect to them, so their instances are missing: { $nodes }
open-cluster-port = Allow the members to connect to the cluster port at these addresses. The nodes then rejoin automatically.
retry-key-rotation = Keep the old key in the key file. Free enough disk space for a copy of the store, and restart the node. Its log has the error.
archive-quarantined-data = The node does not need it. Archive it once you have checked that no data is missing.
