local count = redis.call('INCR', KEYS[1])
redis.call('EXPIRE', KEYS[1], 600)
return count
