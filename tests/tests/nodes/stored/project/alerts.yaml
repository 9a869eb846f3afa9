workflow: expecting
defaults: {queue: flows}
alert: {to: [ops]}
params:
  file: {type: string}
on:
  files: {connection: disk, path: expected/, recursive: false, every: 2s, quiet: 0s, expect: {within: 1m}}
steps:
  note: {run: "true"}
