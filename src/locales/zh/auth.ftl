## Entries of the audit trail

refused-times = 被拒绝 { $count } 次：{ $asked }
refused = 被拒绝：{ $asked }
failed-or-unknown = 失败或结果未知：{ $asked }
no-visible-change = 没有可见的变化：{ $asked }
nothing = 无
