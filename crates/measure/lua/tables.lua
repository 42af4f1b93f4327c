local squares, sum = {}, 0
for i = 1, 100 do squares[#squares + 1] = i * i end
for _, square in ipairs(squares) do sum = sum + square end
return sum
