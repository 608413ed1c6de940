# Every key of train.loss; no one job has them all.
data: {columns: {chosen: better, rejected: worse, label: good}}
train:
  loss:
    kind: grpo
    beta: 0.1
    smoothing: 0.1
    gamma: 1
    goodWeight: 1
    badWeight: 2
    reference: ./reference
    group: 8
    maxNewTokens: 64
    variant: dapo
    normalize: tokens
    scaleRewards: true
    maskCut: false
    redraws: 1
    reward: {rules: [number, "0.2*words=..20"], url: "http://127.0.0.1:9000", judge: "http://127.0.0.1:8000", judgeModel: large, criteria: politeness, timeout: 30}
    teacher: {url: "http://127.0.0.1:8000", model: large}
