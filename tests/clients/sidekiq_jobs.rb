# Sidekiq in database 0 or 16 of a proxy: MODE PORT PROTOCOL PID-TO-KILL. Sidekiq's own command runs the worker, which loads this file again.
# Jobs record their runs in a file, so the count does not depend on the server under test.
require "sidekiq"
require "sidekiq/api"
require "tempfile"

# How long a client may be without service when a node dies, in seconds.
OUTAGE = 20
JOBS = 900

class Record
  include Sidekiq::Worker

  def perform(number) = File.write(ENV.fetch("QUEUE_RUNS"), "#{number}\n", mode: "a")
end

return if Sidekiq.server?

def runs = File.readlines(ENV.fetch("QUEUE_RUNS")).map(&:to_i)

def wait_until(what)
  deadline = Time.now + OUTAGE
  until yield
    raise "waited in vain for #{what}" if Time.now > deadline

    sleep 0.01
  end
end

def step(name)
  yield
  puts "ok #{name}"
rescue StandardError => e
  puts "failed #{name}: #{e.message} #{e.backtrace.first}"
end

file = Tempfile.new
log = Tempfile.new
database = ARGV[0] == "db16" ? 16 : 0
ENV.update("REDIS_URL" => "redis://127.0.0.1:#{ARGV[1]}/#{database}", "QUEUE_RUNS" => file.path)
# The worker must also end if this script is killed for taking too long.
worker = spawn("timeout", "--signal=KILL", "130", "sidekiq", "--require", File.expand_path(__FILE__), %i[out err] => log, pgroup: true)
begin
  # The heartbeat and the statistics are transactions and pipelines over unrelated keys.
  step "heartbeat" do
    Record.perform_async(0)
    wait_until("the first job") { runs == [0] }
    wait_until("the worker's heartbeat") { Sidekiq::Stats.new.processes_size == 1 }
  end

  step "failover" do
    (1..JOBS).each do |number|
      Process.kill("KILL", Integer(ARGV[3])) if number == 300
      Record.perform_async(number)
    end
    wait_until("all jobs") { runs.uniq.size > JOBS && Sidekiq::Queue.new.size.zero? }
    raise "a job ran twice" unless runs.sort == (0..JOBS).to_a
  end

  # Only a heartbeat stores the number of processed jobs, and Sidekiq merely logs its errors.
  step "statistics" do
    wait_until("a heartbeat after the last job") { Sidekiq::Stats.new.processed == JOBS + 1 }
    errors = File.readlines(log.path).grep(/ERROR|CROSSSLOT/)
    raise "the worker has logged #{errors.first.strip}" unless errors.empty?
  end
ensure
  Process.kill("KILL", -worker)
  Process.wait(worker)
end
