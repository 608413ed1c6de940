# Learns from rewards to answer a sum rightly and briefly. It is never shown an answer. See docs/PREFERENCES.md.
name: sums-grpo
model: {base: HuggingFaceTB/SmolLM2-135M-Instruct}
method: lora
data:
  train: sums.csv
  template: {system: You add numbers.}
  validation: 10%
  sequenceLength: 256
train:
  loss:
    kind: grpo
    group: 8                           # answers to each question
    maxNewTokens: 16
    reward: {rules: [number, 0.5*brevity=12]}
  steps: 12
  globalBatch: 24                      # answers of a step
  optimizer: {learningRate: 3e-4}
