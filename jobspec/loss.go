package jobspec

import (
	"net/url"
	"slices"
	"strings"

	"github.com/skein-ml/skein/optim"
)

// Loss says what a job learns from, if not from examples. The zero value is cross-entropy.
type Loss struct {
	Kind       string   `json:"kind,omitempty" doc:"on pairs: dpo, cdpo, ipo, orpo, simpo; on rated answers: kto; on rewards: grpo; from a teacher: distill; see docs/PREFERENCES.md; default: cross-entropy on examples"`
	Beta       *float64 `json:"beta,omitempty" doc:"of losses on preferences: larger keeps the model nearer to where it began; default: 0.1, and 2 for simpo"`
	Smoothing  float64  `json:"smoothing,omitempty" doc:"of cdpo: the share of pairs that may be ranked wrongly; default: 0.1"`
	Gamma      *float64 `json:"gamma,omitempty" doc:"of simpo: the margin that is asked for; default: 1"`
	GoodWeight float64  `json:"goodWeight,omitempty" doc:"of kto: the weight of good answers; default: 1"`
	BadWeight  float64  `json:"badWeight,omitempty" doc:"of kto: the weight of bad answers; default: 1"`
	Reference  string   `json:"reference,omitempty" doc:"of dpo, cdpo, ipo and kto: the model to stay near, given like model.base; default: the model as the job begins"`

	Group        int     `json:"group,omitempty" doc:"of grpo and distill: answers that are sampled for each prompt; train.globalBatch counts answers; default: 8, and 1 for distill"`
	MaxNewTokens int     `json:"maxNewTokens,omitempty" doc:"of grpo and distill: most tokens of an answer; default: 256, or half of data.sequenceLength if that is less"`
	Variant      string  `json:"variant,omitempty" doc:"of grpo: the paper whose settings are the defaults: grpo, dapo, drgrpo, gspo or cispo; default: TRL's settings"`
	Normalize    string  `json:"normalize,omitempty" doc:"of grpo: divide the loss by the step's answer tokens (tokens), by each answer's length and the answers (answers), or by the answers times maxNewTokens (constant); default: tokens"`
	ScaleRewards *bool   `json:"scaleRewards,omitempty" doc:"of grpo: true: divide advantages by their group's standard deviation; default: true"`
	MaskCut      *bool   `json:"maskCut,omitempty" doc:"of grpo: true: do not train on answers that maxNewTokens has cut off; default: false"`
	Redraws      *int    `json:"redraws,omitempty" doc:"of grpo: how often a group whose rewards are all alike is sampled again; default: 1"`
	Reward       Reward  `json:"reward,omitzero"`
	Teacher      Teacher `json:"teacher,omitzero"`
}

// Reward says what an answer is worth: the sum of all that is given.
type Reward struct {
	Rules      *Rules `json:"rules,omitempty" doc:"rewards that need no program, each from 0 to 1 and with an optional factor, such as [number, 0.2*words=..20]; docs/PREFERENCES.md lists them"`
	URL        string `json:"url,omitempty" doc:"a program to which each prompt is posted with its answers, and which returns their rewards"`
	Judge      string `json:"judge,omitempty" doc:"URL of an OpenAI-compatible server whose model scores each answer from 0 to 1"`
	JudgeModel string `json:"judgeModel,omitempty" doc:"the judge's name at that server"`
	Criteria   string `json:"criteria,omitempty" doc:"what the judge looks for; default: that the answer is right and does what was asked"`
	Timeout    int    `json:"timeout,omitempty" doc:"seconds that url or judge may take for a request, with its retries; default: 120"`
}

// Teacher is the model from which distill learns.
type Teacher struct {
	URL   string `json:"url,omitempty" doc:"URL of a server with OpenAI's completions, such as skein serve or vLLM, whose model has the same tokenizer"`
	Model string `json:"model,omitempty" doc:"the teacher's name at that server"`
}

// Rules are rewards, each as a text.
type Rules []string

// List returns the rules; nil has none.
func (r *Rules) List() []string {
	if r == nil {
		return nil
	}
	return *r
}

// The kinds of losses.
const (
	LossDPO     = "dpo"
	LossCDPO    = "cdpo"
	LossIPO     = "ipo"
	LossORPO    = "orpo"
	LossSimPO   = "simpo"
	LossKTO     = "kto"
	LossGRPO    = "grpo"
	LossDistill = "distill"
)

var (
	withReference = []string{LossDPO, LossCDPO, LossIPO, LossKTO}
	onPreferences = []string{LossDPO, LossCDPO, LossIPO, LossORPO, LossSimPO, LossKTO}
	onRollouts    = []string{LossGRPO, LossDistill}
)

// Enabled tells whether the loss is another one than cross-entropy.
func (l Loss) Enabled() bool { return l.Kind != "" }

// HasReference tells whether the loss compares with a reference model.
func (l Loss) HasReference() bool { return slices.Contains(withReference, l.Kind) }

// Samples tells whether the model samples the answers that it is trained on.
func (l Loss) Samples() bool { return slices.Contains(onRollouts, l.Kind) }

// StepSamples is how many samples of the prepared data a step reads: sequences, or prompts.
func (t *Train) StepSamples() int { return t.GlobalBatch / max(1, t.Loss.Group) }

// variant has the settings by which the papers on GRPO differ. With one update for each batch of answers their clipping never acts.
type variant struct {
	normalize      string
	scale, maskCut bool
	redraws        int
}

var variants = map[string]variant{
	"": {"tokens", true, false, 1}, "grpo": {"answers", true, false, 0}, "dapo": {"tokens", true, true, 2},
	"drgrpo": {"constant", false, false, 0}, "gspo": {"answers", true, false, 0}, "cispo": {"tokens", true, false, 0},
}

// ensureLossDefaults comes before all other defaults, of which it changes some.
func (j *Job) ensureLossDefaults() {
	l, t := &j.Train.Loss, &j.Train
	if !l.Enabled() {
		return
	}
	setDefault(&j.Data.TooLong, TooLongDrop)
	if name := t.Optimizer.Name; name == "" || name == optim.AdamW.Name { // lower than for examples
		setDefault(&t.Optimizer.LearningRate, map[Method]float64{MethodFull: 1e-6, MethodLoRA: 2e-5}[j.Method])
	}
	switch l.Kind {
	case LossCDPO:
		setDefault(&l.Smoothing, 0.1)
	case LossSimPO:
		setDefaultPtr(&l.Beta, 2)
		setDefaultPtr(&l.Gamma, 1)
	case LossKTO:
		setDefault(&l.GoodWeight, 1)
		setDefault(&l.BadWeight, 1)
	case LossGRPO:
		v := variants[l.Variant]
		setDefault(&l.Group, 8)
		setDefault(&l.Normalize, v.normalize)
		setDefaultPtr(&l.ScaleRewards, v.scale)
		setDefaultPtr(&l.MaskCut, v.maskCut)
		setDefaultPtr(&l.Redraws, v.redraws)
	}
	if !l.Samples() {
		setDefaultPtr(&l.Beta, 0.1)
		setDefault(&j.Data.SequenceLength, 1024)
		return
	}
	setDefault(&l.Group, 1)
	setDefault(&j.Data.SequenceLength, 512)
	setDefault(&l.MaxNewTokens, min(256, j.Data.SequenceLength/2))
	setDefault(&t.GlobalBatch, max(1, j.Cluster.WorldSize)*max(1, 8/l.Group)*l.Group)
}

const (
	groupMax   = 256
	redrawsMax = 8
	rulesMax   = 32
)

func (c *checker) loss(j *Job) {
	const at = "train.loss."
	l, t := j.Train.Loss, &j.Train
	if !l.Enabled() {
		c.that(l == Loss{}, at+"kind", "is missing, and other keys of train.loss are given; add it, such as --set train.loss.kind=dpo")
		c.that(j.Data.Columns.Chosen+j.Data.Columns.Rejected+j.Data.Columns.Label == "", "data.columns", "names columns of preferences, and the job has no loss for them; add --set train.loss.kind=dpo, or kto for labels")
		return
	}
	before := len(c.problems)
	c.oneOf(at+"kind", l.Kind, slices.Concat(onPreferences, onRollouts), later{
		"sigmoid": "is called dpo here", "sft": "is what a job without train.loss does", "ppo": "is not here; grpo learns from rewards without a value model",
		"dapo": "is kind grpo with variant: dapo", "dr_grpo": "is kind grpo with variant: drgrpo", "drgrpo": "is kind grpo with variant: drgrpo",
		"gspo": "is kind grpo with variant: gspo", "cispo": "is kind grpo with variant: cispo", "gkd": "is not here; kind distill learns from a teacher on the model's own answers",
	})
	if len(c.problems) > before {
		return
	}
	grpo := []string{LossGRPO}
	for _, k := range []struct {
		key   string
		given bool
		kinds []string
	}{
		{"beta", l.Beta != nil, onPreferences}, {"smoothing", l.Smoothing != 0, []string{LossCDPO}}, {"gamma", l.Gamma != nil, []string{LossSimPO}},
		{"goodWeight", l.GoodWeight != 0, []string{LossKTO}}, {"badWeight", l.BadWeight != 0, []string{LossKTO}}, {"reference", l.Reference != "", withReference},
		{"group", l.Group != 0, onRollouts}, {"maxNewTokens", l.MaxNewTokens != 0, onRollouts}, {"variant", l.Variant != "", grpo}, {"normalize", l.Normalize != "", grpo},
		{"scaleRewards", l.ScaleRewards != nil, grpo}, {"maskCut", l.MaskCut != nil, grpo}, {"redraws", l.Redraws != nil, grpo},
		{"reward", l.Reward != Reward{}, grpo}, {"teacher", l.Teacher != Teacher{}, []string{LossDistill}},
	} {
		c.that(!k.given || slices.Contains(k.kinds, l.Kind), at+k.key, "is for kind %s, not for %s; leave it out", strings.Join(k.kinds, ", "), l.Kind)
	}
	c.that(!j.Method.Precedes(), "method", "is %s, which is trained on examples only; with train.loss take lora, ia3 or full", j.Method)
	c.that(t.Dropout == 0 && j.Adapter.Dropout == 0, at+"kind", "%s compares probabilities, which dropout would make noisy; leave out train.dropout and adapter.dropout", l.Kind)
	c.that(t.LabelSmoothing == 0, "train.labelSmoothing", "is for cross-entropy; for noisy pairs take train.loss.kind: cdpo")
	c.that(!j.Data.Replay.Enabled(), "data.replay", "mixes examples in, and kind %s has no use for them; leave it out", l.Kind)
	c.that(j.Data.Learn == "", "data.learn", "is for examples: kind %s is computed on the last answer; leave it out", l.Kind)
	c.that(j.Data.TooLong == TooLongDrop || j.Data.TooLong == TooLongTruncate && !l.Samples(), "data.tooLong", "is %s, which kind %s cannot do; leave it out", j.Data.TooLong, l.Kind)
	if l.Samples() {
		c.rollouts(j)
		return
	}
	c.that(l.Beta == nil || *l.Beta > 0 && *l.Beta <= 100, at+"beta", "is %g; it must be above 0, where nothing would be learned, and at most 100; 0.1 is usual", orZero(l.Beta))
	c.that(l.Smoothing >= 0 && l.Smoothing < 0.5, at+"smoothing", "is %g; it must be below 0.5, from where on the rejected answers would be taught", l.Smoothing)
	c.that(orZero(l.Gamma) >= 0 && orZero(l.Gamma) <= 100, at+"gamma", "is %g; it must be between 0 and 100", orZero(l.Gamma))
	c.that(l.GoodWeight >= 0 && l.GoodWeight <= 1000, at+"goodWeight", "is %g; it must be above 0 and at most 1000", l.GoodWeight)
	c.that(l.BadWeight >= 0 && l.BadWeight <= 1000, at+"badWeight", "is %g; it must be above 0 and at most 1000", l.BadWeight)
	if l.Reference != "" {
		c.path(at+"reference", l.Reference)
	}
}

// rollouts checks a loss on sampled answers.
func (c *checker) rollouts(j *Job) {
	const at = "train.loss."
	l, t := j.Train.Loss, &j.Train
	least := 1
	if l.Kind == LossGRPO {
		least = 2
		c.oneOf(at+"variant", l.Variant, []string{"", "grpo", "dapo", "drgrpo", "gspo", "cispo"}, later{"dr_grpo": "is written drgrpo"})
		if _, known := variants[l.Variant]; known {
			c.oneOf(at+"normalize", l.Normalize, []string{"tokens", "answers", "constant"}, nil)
		}
		c.between(at+"redraws", orZero(l.Redraws), 0, redrawsMax)
		c.reward(l.Reward)
	} else {
		c.that(l.Teacher.URL != "" && l.Teacher.Model != "", at+"teacher", "needs url and model: serve the teacher, as with `skein serve ./LARGER`, and name it here")
		c.server(at+"teacher.url", l.Teacher.URL)
	}
	c.between(at+"group", l.Group, least, groupMax)
	c.that(l.MaxNewTokens >= 1 && l.MaxNewTokens < j.Data.SequenceLength, at+"maxNewTokens", "is %d; it must be at least 1, and leave room for a prompt in the %d tokens of data.sequenceLength", l.MaxNewTokens, j.Data.SequenceLength)
	if each := l.Group * j.Cluster.WorldSize; each > 0 {
		c.that(t.GlobalBatch%each == 0, "train.globalBatch", "is %d answers, and each of %d ranks needs whole groups of %d; use a multiple of %d", t.GlobalBatch, j.Cluster.WorldSize, l.Group, each)
	}
}

func (c *checker) reward(r Reward) {
	const at = "train.loss.reward"
	c.that(len(r.Rules.List()) > 0 || r.URL != "" || r.Judge != "", at, "is missing; give rules, a url or a judge, such as --set train.loss.reward.rules=exact")
	c.that(len(r.Rules.List()) <= rulesMax, at+".rules", "are %d; %d is the most", len(r.Rules.List()), rulesMax)
	c.that((r.Judge == "") == (r.JudgeModel == ""), at+".judgeModel", "names a model at the server that judge names; give both")
	c.that(r.Criteria == "" || r.Judge != "", at+".criteria", "is for a judge, and there is none")
	c.between(at+".timeout", r.Timeout, 0, 3600)
	c.server(at+".url", r.URL)
	c.server(at+".judge", r.Judge)
}

// server checks the address of a server, if there is one.
func (c *checker) server(path, address string) {
	u, err := url.Parse(address)
	c.that(address == "" || err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" && u.User == nil && u.RawQuery == "",
		path, "is no address such as http://127.0.0.1:8000; a name, a password or a query would be recorded with the job, so keys belong into the environment")
}

// orZero is what p points to, or zero.
func orZero[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// terms lists what of a loss has an effect on the bits. Servers may move, and the reference counts by its weights.
func (l Loss) terms(inputs string) []Term {
	if !l.Enabled() {
		return nil
	}
	for _, address := range []*string{&l.Reward.URL, &l.Reward.Judge, &l.Teacher.URL} {
		if *address != "" {
			*address = "given"
		}
	}
	l.Reference, l.Reward.Timeout, l.Variant = "", 0, ""
	var tree map[string]any
	mustUnmarshal(mustJSON(l), &tree)
	return append(leaves(nil, "train.loss", tree), Term{termLoss, inputs})
}
