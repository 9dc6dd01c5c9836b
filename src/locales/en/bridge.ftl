## Blockers of a migration or a link

summary = { $kind } (blocks { $steps }): { $meaning }
clients = { $count } clients remain on Nacos
instances = { $count } instances of Nacos are still listed
exported = { $count } instances are registered in Roster and would vanish from Nacos; move them back first
subscribers = { $count } subscribers would be left without an instance to call
configs = { $count } configs are not the same on both sides
roster-configs = { $count } changes of configs are only in Roster
roster-data = { $count } persistent instances or gray releases are only in Roster
gray-releases = { $count } gray releases are only in Nacos
accounts = { $count } users, roles or permissions are not copied
not-copied = { $count } things are not copied
unchecked-clients = clients may remain on Nacos
unchecked-subscribers = some nodes of Roster do not name their subscribers
unchecked-gray-releases = Nacos may have gray releases that it does not show
unchecked-data = the data of both sides cannot be compared
