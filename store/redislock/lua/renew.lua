-- Lets a hold last for ttl ms from now on. Gives 0 if owner does not hold.
local owner, ttl = ARGV[1], tonumber(ARGV[2])
local alone = redis.call('GET', KEYS[1])
if not alone then
  return 0
end
if alone ~= '+' then
  if string.match(alone, '^%S+') ~= owner then
    return 0
  end
  return redis.call('PEXPIRE', KEYS[1], ttl)
end
-- common
if (tonumber(redis.call('ZSCORE', line, owner)) or waiters) >= waiters then
  return 0
end
redis.call('HDEL', info, '') -- a server that is full runs a script whose first write needs no memory
stay(owner, milliseconds(), ttl)
return 1
