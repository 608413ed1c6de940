package data

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Report counts the rows of one data set, by the way they were handled.
type Report struct {
	Examples      int64 `json:"examples"`           // rows read, but for bad ones
	Replayed      int64 `json:"replayed,omitempty"` // texts among them that data.replay has mixed in
	Documents     int64 `json:"documents"`          // packed texts and chats; more than one for a split example
	Packs         int64 `json:"packs"`              // sequences of T
	Tokens        int64 `json:"tokens"`             // without padding
	Targets       int64 `json:"targets"`            // tokens to be trained on
	Padding       int64 `json:"padding"`            // tokens of padding
	Split         int64 `json:"split"`              // examples that were too long, in parts
	Truncated     int64 `json:"truncated"`          // examples that were too long, cut off
	Dropped       int64 `json:"dropped"`            // examples that were too long, left out
	WithoutTarget int64 `json:"withoutTarget"`      // examples left out because nothing could be learnt from them
	// StretchesWithoutTarget counts such parts of split examples.
	StretchesWithoutTarget int64 `json:"stretchesWithoutTarget"`
	BadLines               int64 `json:"badLines"` // skipped, as the limit allowed
	// BadLineErrors are the first few of them, as "file:line: what is wrong".
	BadLineErrors []string `json:"badLineErrors,omitempty"`
	// Lost counts the examples that have some content which their tokens have not, because the chat template leaves it out, by
	// the kind of that content.
	Lost map[string]int64 `json:"lost,omitempty"`
	// Cut says what became of the examples that were too long; nil if none was.
	Cut *Cut `json:"cut,omitempty"`
}

// Cut is what examples lose that are longer than a sequence.
type Cut struct {
	Lost    int64 `json:"lost"`    // tokens that are in no sequence
	Apart   int64 `json:"apart"`   // examples of which answers are trained on without the question, or without a part of it
	Longest int64 `json:"longest"` // tokens of the longest example
}

// cut notes an example that is too long.
func (r *Report) cut(tokens int) *Cut {
	if r.Cut == nil {
		r.Cut = new(Cut)
	}
	r.Cut.Longest = max(r.Cut.Longest, int64(tokens))
	return r.Cut
}

// TooLong says in a line what examples lose because they are longer than a sequence; it is empty if they lose nothing.
func (r Report) TooLong() []string {
	c := r.Cut
	if c == nil || c.Lost+c.Apart == 0 {
		return nil
	}
	long := r.Split + r.Truncated + r.Dropped
	text := fmt.Sprintf("%s of %s examples are longer than a sequence", group(long), group(r.Examples))
	if c.Lost > 0 {
		text += fmt.Sprintf("; %s tokens are left out, %.1f %% of the text", group(c.Lost), 100*float64(c.Lost)/float64(c.Lost+r.Tokens))
	}
	if c.Apart > 0 {
		text += fmt.Sprintf("; in %s, answers are trained on without their question or a part of it", group(c.Apart))
	}
	const step = 64
	return []string{text + fmt.Sprintf("; data.sequenceLength: %d has room for the longest", (c.Longest+step-1)/step*step)}
}

func (r *Report) lose(kind string) {
	if r.Lost == nil {
		r.Lost = map[string]int64{}
	}
	r.Lost[kind]++
}

// advice tells, for each kind of lost content, how it was lost, and a remedy.
var advice = map[string]string{
	"tools":      "offer tools, but the model's chat template does not write them; name one that does in data.chatTemplate",
	"calls":      "hold calls of tools that the model's chat template does not write; name one that does in data.chatTemplate",
	"thoughts":   "hold thoughts that the model's chat template leaves out, as in turns before the last question; to learn them all, make one example for each answer",
	"texts":      "hold texts that the model's chat template leaves out, such as what is said beside a call of a tool",
	"names":      "name who speaks, which the model's chat template leaves out; write the names into the messages if they matter",
	"special":    "spell special tokens that stay text, so that no message can end or begin a turn; only an answer's special tokens are read as tokens, and only those that the chat template does not use",
	"closing":    "have an answer that opens a thought and never closes it (</think> is missing), so the model is trained to stop before it answers; close the thought, or leave these rows out",
	"beside":     "have a system text or tools beside a prompt that is plain text, which has no place for them; to ask in the words of the chat template choose --set data.columns.question=prompt --set data.columns.answer=completion",
	"paragraphs": "are lines of a text with paragraphs, each an example by itself; to train on whole paragraphs, --set data.sampleBy=paragraph",
	modelAnswers: `have a model's answer beside the right one, as skein eval --save writes them: "right answer" is trained on, and "answer" is not`,
	emptyCells:   "have an empty cell in a column of data.template, which leaves a gap in their text; remove rows that are no examples, such as totals",
	ownAnswers:   `are trained on a model's own answers, wrong ones too, because data.columns names "answer" of a table of skein eval --save; without that setting "right answer" is trained on`,
	fromHeldOut:  "were made of held-out rows (column " + OriginColumn + "), on which this model will score too well; skein data add takes those rows out of the validation data",
	ownColumns:   "are in files that lack the columns of data.columns, and are read by their own column names",
	equalAnswers: "are pairs whose answers are equal; they are left out",
	longPrompt:   "have a prompt that fills its half of a sequence, and are left out; raise data.sequenceLength",
	"start":      "begin their answer inside a word of the question, so that its first letters are not trained on; end the question where a word ends",
}

// Notices are a line for what too long examples lose, and one for each kind of lost content.
func (r Report) Notices() []string {
	out := r.TooLong()
	for _, kind := range slices.Sorted(maps.Keys(r.Lost)) {
		out = append(out, fmt.Sprintf("%s of %s examples %s", group(r.Lost[kind]), group(r.Examples), advice[kind]))
	}
	return out
}

// PaddingShare is the share of padding in all tokens, 0…1.
func (r Report) PaddingShare() float64 {
	if r.Tokens+r.Padding == 0 {
		return 0
	}
	return float64(r.Padding) / float64(r.Tokens+r.Padding)
}

// String is the one line a user reads, such as
// "116,986 examples → 9,911 packs, 2.1 % padding, 522,913 targets, 3 split".
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s examples → %s packs, %.1f %% padding, %s targets",
		group(r.Examples), group(r.Packs), 100*r.PaddingShare(), group(r.Targets))
	for _, c := range []struct {
		n    int64
		what string
	}{{r.Replayed, "replayed"}, {r.Split, "split"}, {r.Truncated, "truncated"}, {r.Dropped, "too long and dropped"},
		{r.WithoutTarget, "without a target and dropped"}, {r.BadLines, "bad lines skipped"}} {
		if c.n > 0 {
			fmt.Fprintf(&b, ", %s %s", group(c.n), c.what)
		}
	}
	return b.String()
}

// group writes a count with commas between thousands.
func group(n int64) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// CheckGlobalBatch refuses a data set that does not fill a single step: the step would repeat its own samples.
func (r Report) CheckGlobalBatch(globalBatch int64) error {
	if r.Packs >= globalBatch {
		return nil
	}
	return fmt.Errorf("the training data makes %s packs, but one step takes %s (train.globalBatch); lower it with --set train.globalBatch=%d, lower data.sequenceLength too, or add data",
		group(r.Packs), group(globalBatch), max(r.Packs, 1))
}
