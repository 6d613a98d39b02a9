-- Returns {MILLISECONDS, CAUSE} for the pause that an acquire by this client would meet, where 0 means none. It writes
-- nothing, because it does not call respond. A key, if there is one, only selects the node in a Cluster.
local view = ARGV[1]

-- include epoch.lua

return withheld and not imminent and {paused, cause} or {0, ''}
