-- Removes a hold or queue entry. A token of 0 matches any grant. Returns 0 if there is nothing to remove.
--
-- With the optional arguments, a hold passes to the placeholder owner instead and expires in delay milliseconds.
local owner, token, delay, placeholder = unpack(ARGV)
local value = redis.call('GET', KEYS[1]) or ''
if value ~= '+' then
  local prefix = token == '0' and owner .. ' ' or owner .. ' ' .. token .. ' '
  if string.sub(value, 1, #prefix) ~= prefix then
    return 0
  end
  if delay then
    redis.call('PEXPIRE', KEYS[1], delay + 1000) -- a write that cannot allocate, as in allow_writes_when_full
    redis.call('SET', KEYS[1], placeholder .. string.sub(value, #owner + 1), 'PX', delay)
  else
    redis.call('DEL', KEYS[1])
  end
  return 1
end

-- include queue.lua

repair()
remove_expired()
local entry = get_entry(owner)
local found = entry and (token == '0' or token == entry.token)
if found and delay and is_holder(owner) then
  allow_writes_when_full()
  redis.call('ZADD', queue, entry.limit, placeholder)
  put_entry(placeholder, entry, delay)
  for _, waiter in ipairs(redis.call('ZRANGEBYSCORE', queue, min_token, '+inf')) do
    local waiting = get_entry(waiter)
    if waiting then
      notify(waiter, waiting, 0)
    end
  end
end
if found then
  remove(owner)
end
advance()
update_key_expiry()
return found and 1 or 0
