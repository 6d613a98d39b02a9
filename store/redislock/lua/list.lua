-- Gives OWNER, "1" if it holds, the ms that it is believed to live, its age in ms, and DATA for each party.
-- common
local now = milliseconds()
local all = {}
local function add(owner, holds, left, data)
  local arrived = (tonumber(string.match(data, '^%d+')) or 0) / 1000
  for _, value in ipairs({owner, holds, left, math.max(now - arrived, 0), data}) do
    all[#all + 1] = value
  end
end

local alone = redis.call('GET', record)
if alone and alone ~= '+' then
  local owner, data = string.match(alone, '^(%S+) (.*)$')
  add(owner, 1, redis.call('PTTL', record), data)
elseif alone then
  local parties = redis.call('ZRANGE', line, 0, -1, 'WITHSCORES')
  for i = 1, #parties, 2 do
    local owner = parties[i]
    local left = (tonumber(redis.call('ZSCORE', live, owner)) or 0) - now
    if left > 0 then
      add(owner, tonumber(parties[i + 1]) < waiters and 1 or 0, left, redis.call('HGET', info, owner) or '')
    end
  end
end
return all
