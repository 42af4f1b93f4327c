for _ = 1, 100 do redis.call('GET', KEYS[1]) end
return 1
