## Entries of the audit trail

refused-times = refused { $count } times: { $asked }
refused = refused: { $asked }
failed-or-unknown = failed, or unknown: { $asked }
no-visible-change = no visible change: { $asked }
nothing = nothing
