project: pins
