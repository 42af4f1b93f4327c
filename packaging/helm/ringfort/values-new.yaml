# Start the values of a new installation with a copy of this file. The defaults are those that older installations rely on.
# Keep `partitions` in every upgrade: the default of 64 would split them, which cannot be undone.
cluster:
  # Enough for three nodes of up to 4 workers. `ringfort status` says when to raise it.
  partitions: 16
  # One node leads while there are three, which needs the least CPU.
  leaders: auto
