package loss

import "math"

// Normalizer says by what the sum of a policy gradient's token losses is divided.
type Normalizer string

// The normalizers.
const (
	ByTokens   Normalizer = "tokens"   // all answer tokens of the step: DAPO, CISPO, and TRL's default
	ByAnswers  Normalizer = "answers"  // each answer's length, then the answers: GRPO as first published, GSPO
	ByConstant Normalizer = "constant" // the answers times the longest allowed one: Dr. GRPO
)

// GRPO is group relative policy optimization (Shao et al., 2024): an answer is made likelier by as much as its reward is
// above those of the other answers to the same prompt. The answers are sampled from the very weights that are trained, and are
// used for one update. So the ratio of new to old probabilities is exactly 1, and nothing is clipped or corrected.
// The loss that is reported is the negative mean reward.
type GRPO struct {
	Normalizer   Normalizer
	ScaleRewards bool // advantages are divided by the standard deviation of their group
	MaskCut      bool // answers that were cut off are not trained on
	TokensMax    int  // of an answer
}

// Answer is what a policy gradient knows of a sampled answer.
type Answer struct {
	Tokens int
	Cut    bool    // it has no end token
	Reward float64 // NaN: it got none
}

// The sums of losses on sampled answers.
const (
	answers = own + iota
	answerTokens
	cutAnswers
	groups
	equalGroups
	redrawnGroups
)

// Names of the figures of losses on sampled answers.
const (
	FigureReward   = "reward"
	FigureLength   = "length"   // tokens of an answer
	FigureCut      = "cut"      // the share of answers without an end
	FigureEqual    = "equal"    // the share of groups whose rewards are all alike, and which teach nothing
	FigureRedrawn  = "redrawn"  // groups that were sampled again for that reason
	FigureUnscored = "unscored" // answers without a reward
)

// Alike tells whether no two answers of a group have different rewards.
func Alike(group []Answer) bool {
	first := math.NaN()
	for _, a := range group {
		if math.IsNaN(first) {
			first = a.Reward
		} else if a.Reward != first && !math.IsNaN(a.Reward) {
			return false
		}
	}
	return true
}

// Group counts the answers to one prompt, which were sampled again so many times, and returns what each of them is given.
func (l GRPO) Group(group []Answer, redraws int, s *Sums) []float64 {
	var sum, n, squares float64
	for _, a := range group {
		s.answer(a)
		if !math.IsNaN(a.Reward) {
			sum, n = sum+a.Reward, n+1
		}
		switch {
		case l.Normalizer == ByAnswers:
			s[Units]++
		case l.Normalizer == ByConstant:
			s[Units] += float64(l.TokensMax)
		case !a.Cut || !l.MaskCut:
			s[Units] += float64(a.Tokens)
		}
	}
	s.Add(Sums{Total: -sum, Items: n, groups: 1, redrawnGroups: float64(redraws)})
	given := make([]float64, len(group))
	if Alike(group) {
		s[equalGroups]++
		return given
	}
	for _, a := range group {
		if off := a.Reward - sum/n; !math.IsNaN(off) {
			squares += mul(off, off)
		}
	}
	for i, a := range group {
		if math.IsNaN(a.Reward) || a.Cut && l.MaskCut {
			continue
		}
		if given[i] = a.Reward - sum/n; l.ScaleRewards {
			given[i] /= math.Sqrt(squares/(n-1)) + 1e-4
		}
		if l.Normalizer == ByAnswers {
			given[i] /= float64(a.Tokens)
		}
	}
	return given
}

func (s *Sums) answer(a Answer) {
	s[answers]++
	s[answerTokens] += float64(a.Tokens)
	if a.Cut {
		s[cutAnswers]++
	}
}

// Weigh implements [Loss]. [GRPO.Group] has counted the answers.
func (GRPO) Weigh(docs []Document, _ *Sums) {
	for _, d := range docs {
		d.weigh(d.Given)
	}
}

// Figures implements [Loss].
func (GRPO) Figures(s Sums) map[string]float64 {
	figures := map[string]float64{FigureReward: 0 - s.Mean(), FigureLength: s.per(answerTokens, answers), FigureCut: s.per(cutAnswers, answers)}
	if s[groups] < s[answers] { // held-out prompts have one answer each
		figures[FigureEqual], figures[FigureRedrawn] = s.per(equalGroups, groups), s[redrawnGroups]
	}
	if n := s[answers] - s[Items]; n > 0 {
		figures[FigureUnscored] = n
	}
	return figures
}
