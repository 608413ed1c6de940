name: v1
model: {base: ./SmolLM2-135M-Instruct}
data:
  train: tickets/v1
  validation: tickets/v1
  sequenceLength: 256
  template:
    system: Sort the ticket.
    question: 'Ticket: {{Message}}'
    answer: '{"queue": "{{Queue}}"}'
method: lora
adapter: {rank: 8}
train: {epochs: 3, globalBatch: 1}
sweep:
  keys:
    train.optimizer.learningRate: [1e-4, 4e-4, 1.6e-3]
