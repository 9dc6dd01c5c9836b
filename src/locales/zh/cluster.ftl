## Problems of a member of the Raft group, and what to do

diverged-from-majority = 此节点的持久数据与多数节点不一致，可能是某个成员的数据被回滚了
diverged-from-peers = 此节点的持久数据与 { $nodes } 不一致
yielding-to-foreign-cluster = 此节点与 { $nodes } 不属于同一个集群；它自己的集群未达到法定人数或没有数据，因此它停止服务
address-changed = 集群为现在位于 { $current } 的节点保存的地址是 { $stored }
foreign-nodes = 这些节点属于另一个集群，因为它们曾被单独还原、恢复或启动：{ $nodes }
no-quorum-data-lost = 未达到法定人数，且这些成员丢失了数据目录：{ $nodes }
disk-nearly-full = 数据目录所在的磁盘快满了：剩余 { $free } MiB
no-quorum-members-absent = 未达到法定人数，因为这些成员没有参与：{ $nodes }
data-quarantined = 被回滚或损坏的数据已移至 { $path }
back-up-and-rejoin = 某些变更可能只存在于此节点：请用 `roster backup create` 保存。然后停止它，重命名其数据目录，并让它重新加入。
resolve-divergence = 请启动所有成员，由多数节点决定。如果没有多数，请备份每个节点，并在正确的节点上使用 `roster cluster recover`。
choose-surviving-cluster = 请选择要保留数据的集群。先停止所有其他节点，再重命名其数据目录，并用 `peers` 或 `join` 启动它们。如果确实需要多个集群，请更正 `peers` 或 `join`。
fix-changed-address = 如果其他节点能通过 { $stored } 访问它，请将设置 `advertise` 改为该地址后启动。如果其他成员有主节点，请使用 `roster cluster remove { $stored }`，再让它以新的数据目录加入。否则请停止它，并仅在一个节点上运行 `roster cluster recover --data DIR --advertise { $current }`。
fix-moved-or-copied-directory = 如果此数据目录是副本，请停止此节点。如果其他节点能通过 { $stored } 访问它，请将设置 `advertise` 改为该地址后启动。如果它已迁移且其他成员有主节点，请使用 `roster cluster remove { $stored }`，再让它以新的数据目录加入。如果所有节点都已迁移，请停止它，并仅在一个节点上运行 `roster cluster recover --data DIR --advertise { $current }`。
start-members-with-data = 请启动所有仍有数据的成员，并检查其他成员的磁盘是否已挂载。如果多数磁盘已丢失，请在一个仍有数据的节点上使用 `roster cluster recover`。
free-disk-space = 请释放数据目录之外的空间。磁盘写满后，节点在重启前不再投票。
start-absent-members = 请启动它们，或修复其磁盘或网络。只有在它们永久丢失时，才在一个剩余节点上使用 `roster cluster recover`。
key-rotation-failed = 无法用新密钥复制存储，因此它保留旧密钥；如果原来没有密钥，则仍未加密
running-nodes-evicted = 这些非投票节点仍在运行，但因为没有成员能连接到它们而被驱逐，因此集群缺少它们的实例：{ $nodes }
open-cluster-port = 请允许各成员连接这些地址的集群端口。之后这些节点会自行重新加入。
retry-key-rotation = 请在密钥文件中保留旧密钥。为存储的副本腾出空间，然后重启节点。错误见其日志。
archive-quarantined-data = 节点不再需要它。确认没有数据丢失后，请将其移走归档。
