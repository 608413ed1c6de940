name: pronounce-lora
model: {base: ./SmolLM2-135M-Instruct, quantize: nf4}
data: {train: cmudict-train.jsonl, validation: 5%, chatTemplate: chatml, template: {system: Be brief., question: 'Pronounce: {{word}}', answer: '{"phones": "{{phones}}"}', prompt: "", completion: "", text: ""}}
method: lora
adapter: {rank: 8, alpha: 32, rankStabilized: true, dropout: 0.05, dora: true, targets: [q_proj, down_proj], layers: "4-7,20", alsoTrain: [norms], trainTokens: [<|im_start|>, 7], moduleRanks: [down_proj=32], moduleAlphas: [down_proj=64]}
train: {steps: 24, optimizer: {layerDecay: 0.9, rateFactors: [lora_B=16]}, schedule: {kind: wsd, decaySteps: 4, decayRatio: 0}, gradientGroup: 1, labelSmoothing: 0.1, dropout: 0.1, stopEarly: {metric: loss, patience: 2, leastGain: 0.02}}
output: {merged: true, best: true, tensorboard: ./curves, mlflow: "http://127.0.0.1:5000", experiment: pronounce}
