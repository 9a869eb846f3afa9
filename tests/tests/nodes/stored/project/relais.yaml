project: pins
queues: []
vars: {regions: [test]}
environments:
  prod:
    vars: {regions: [north, west, south]}
