# Learns from pairs to answer a sum with the bare number: "12", not "7 + 5 = 12". See docs/PREFERENCES.md.
name: sums-dpo
model: {base: HuggingFaceTB/SmolLM2-135M-Instruct}
method: lora
data:
  train: sums.csv
  columns: {chosen: answer}            # the columns question and rejected have the usual names
  template: {system: You add numbers.}
  validation: 10%
  sequenceLength: 256
train:
  loss: {kind: dpo}
  steps: 16
  globalBatch: 2
  optimizer: {learningRate: 2e-4}
eval: {exactMatch: 24, maxNewTokens: 12}
