-- Ends the hold or the place of an owner. Gives 0 if there was none.
local owner = ARGV[1]
local alone = redis.call('GET', KEYS[1])
if not alone then
  return 0
end
if alone ~= '+' then
  if string.match(alone, '^%S+') ~= owner then
    return 0
  end
  return redis.call('DEL', KEYS[1])
end
-- common
local found = leave(owner)
serve(milliseconds())
if redis.call('EXISTS', line) == 0 then
  redis.call('DEL', record)
end
return found
