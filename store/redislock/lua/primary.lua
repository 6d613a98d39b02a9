-- Rejects the script on a replica. Redis rejects only writes, and not even those with "replica-read-only no", so a
-- replica could otherwise grant a lock or report one as lost.
--
-- Scripts cannot call ROLE, and INFO is expensive. Since Redis 7.2 they can call WAIT, which succeeds only on a primary.
if (redis.REDIS_VERSION_NUM or 0) < 0x070200 or type(redis.pcall('WAIT', '0', '0')) ~= 'number' then
  local replication = redis.pcall('INFO', 'replication')
  if type(replication) == 'string' and string.find(replication, 'role:slave', 1, true) then
    return redis.error_reply('READONLY the server is a replica')
  end
end
