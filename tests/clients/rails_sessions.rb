# Rails' session middleware with redis-actionpack, in databases 0 and 1 of a proxy: MODE PORT PROTOCOL PID-TO-KILL.
require "action_dispatch"
require "rack/test"
require "redis-actionpack"

PORT, VICTIM = Integer(ARGV[1]), Integer(ARGV[3])
URLS = [0, 1].map { |database| "redis://127.0.0.1:#{PORT}/#{database}" }

PAGES = lambda do |env|
  request = ActionDispatch::Request.new(env)
  case request.path
  when "/visit" then request.session[:visits] = request.session[:visits].to_i + 1
  when "/login" then request.session_options[:renew] = true
  when "/logout" then request.reset_session
  end
  [200, {}, [request.session[:visits].to_s]]
end
APPS = URLS.map do |url|
  ActionDispatch::Cookies.new(ActionDispatch::Session::RedisStore.new(PAGES, servers: ["#{url}/rails"], expire_after: 600))
end

# A browser with its cookie.
class User < Rack::Test::Session
  def open(page) = get(page, {}, "action_dispatch.cookies_same_site_protection" => proc { :lax }).body.to_i
end

def expect(found, wanted)
  raise "#{found} is not #{wanted}" unless found == wanted
end

def step(name)
  yield
  puts "ok #{name}"
rescue StandardError => e
  puts "failed #{name}: #{e.message} #{e.backtrace.first}"
end

step "life" do
  APPS.zip(URLS) do |app, url|
    user, store = User.new(app), Redis.new(url: url)
    expect(%w[/visit /visit /login /visit].map { |page| user.open(page) }, [1, 2, 2, 3])
    expect(store.keys("rails:*").map { |key| store.ttl(key).between?(1, 600) }, [true])
    expect(%w[/logout /visit].map { |page| user.open(page) }, [0, 1])
  end
end

# A lost session would count from 1 again.
step "failover" do
  users = Array.new(30) { |n| User.new(APPS[n % 2]) }
  900.times do |i|
    Process.kill("KILL", VICTIM) if i == 300
    expect(users[i % 30].open("/visit"), i / 30 + 1)
  end
end
