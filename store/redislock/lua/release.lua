-- Removes a hold or queue entry. A token of 0 matches any grant. The result is 0 if there is nothing to remove, and
-- otherwise 1.
--
-- With the optional arguments, a hold passes to the placeholder owner instead and expires in delay milliseconds.
local view, owner, token, delay, placeholder = unpack(ARGV)
local value = redis.call('GET', KEYS[1]) or ''
local contended = string.sub(value, 1, 1) == '+'
if not contended then
  -- Unless there is a delay, this promises nothing and grants nothing. It can therefore ignore the epoch.
  local prefix = token == '0' and owner .. ' ' or owner .. ' ' .. token .. ' '
  if string.sub(value, 1, #prefix) ~= prefix then
    return 0
  elseif not delay then
    return redis.call('DEL', KEYS[1])
  end
end

-- include epoch.lua

if not contended then
  redis.call('PEXPIRE', KEYS[1], delay + 1000) -- a write that cannot allocate, as in allow_writes_when_full
  redis.call('SET', KEYS[1], placeholder .. string.sub(value, #owner + 1), 'PX', delay)
  return respond(1)
end

-- include queue.lua

repair()
remove_expired()
local entry = get_entry(owner)
local found = entry and (token == '0' or token == entry.token)
if found and (delay or withheld) and is_holder(owner) then
  if delay then
    allow_writes_when_full()
    redis.call('ZADD', queue, entry.limit, placeholder)
    put_entry(placeholder, entry, delay)
  end
  -- Nothing will notify the waiters when the delay or the pause ends, so they must find out when that is.
  for _, waiter in ipairs(redis.call('ZRANGEBYSCORE', queue, min_token, '+inf')) do
    local waiting = get_entry(waiter)
    if waiting then
      notify(waiter, waiting, ask_again)
    end
  end
end
if found then
  remove(owner)
end
advance()
update_key_expiry()
return respond(found and 1 or 0)
