# yaml-language-server: $schema=relais.schema.json

# Must be unique in the cluster. Otherwise, `relais apply --prune` deletes the other project's workflows.
project: "NAME"

# Every YAML file in this project can use these variables.
vars:
  greeting: Hello

# List other tools' YAML files here so that `relais apply` skips them.
# ignore: [compose.yaml]
