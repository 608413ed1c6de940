package check

import (
	"bytes"
	"cmp"
	"compress/flate"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
)

// The kinds of findings.
const (
	Leaked         Kind = "leaked"
	Duplicates     Kind = "duplicates"
	NearDuplicates Kind = "near-duplicates"
	Contradictions Kind = "contradictions"
	Empty          Kind = "empty"
	Encoding       Kind = "encoding"
	Refusals       Kind = "refusals"
	Phrases        Kind = "phrases"
	CutOff         Kind = "cut-off"
	Repetition     Kind = "repetition"
	Secrets        Kind = "secrets"
	Personal       Kind = "personal"
	Long           Kind = "long"
	Classes        Kind = "classes"
	Spelling       Kind = "class-spelling"
	Form           Kind = "form"
	Languages      Kind = "languages"
	Few            Kind = "few"

	QuestionEncoding Kind = "question-encoding"
)

// repeated finds rows that are there twice, or almost, and those that the validation data has too.
func (s *Set) repeated() []Finding {
	var same, near, leaked []uint32
	like := map[uint32]uint32{}
	known := make([]bool, len(s.rows)) // rows that are found already
	s.equal(func(r *record) uint64 { return r.whole }, func(run []uint32) {
		held := slices.IndexFunc(run, func(i uint32) bool { return s.rows[i].held })
		first := int64(-1)
		for _, i := range run {
			switch {
			case s.rows[i].held:
			case held >= 0:
				leaked, like[i], known[i] = append(leaked, i), run[held], true
			case first < 0:
				first = int64(i)
			default:
				same, like[i], known[i] = append(same, i), uint32(first), true
			}
		}
	})
	group := s.alikes()
	heldOf := map[uint32]uint32{}
	for i := range s.rows {
		if s.rows[i].held {
			if _, ok := heldOf[group.first(uint32(i))]; !ok {
				heldOf[group.first(uint32(i))] = uint32(i)
			}
		}
	}
	kept := map[uint32]uint32{} // the first training row of each group
	for i := range s.rows {
		i := uint32(i)
		if s.rows[i].held || known[i] {
			continue
		}
		if h, ok := heldOf[group.first(i)]; ok {
			leaked, like[i] = append(leaked, i), h
			continue
		}
		if first, ok := kept[group.first(i)]; ok {
			if r := &s.rows[i]; !r.ranked || r.question != s.rows[first].question {
				near, like[i] = append(near, i), first
			}
			continue
		}
		kept[group.first(i)] = i
	}
	list := slices.Concat(
		s.finding(Leaked, ordered(leaked), 0, "training rows that the validation data has too, to the letter or almost", "the validation measures memory, not skill"),
		s.finding(Duplicates, ordered(same), 0.1, "rows that were there before", "they weigh twice as much in the loss as others"),
		s.finding(NearDuplicates, near, 0.3, "rows that are almost the same as an earlier one", "rows made from one template are alike by nature; copies of one text are not"),
	)
	for f := range list {
		list[f].like = like
		for p := range list[f].Rows {
			i := list[f].drop[p]
			list[f].Rows[p] = s.place(i, int64(like[i]))
		}
	}
	return list
}

func ordered(rows []uint32) []uint32 {
	slices.Sort(rows)
	return rows
}

// contradictions finds equal questions with unequal answers. The rows that are in the way have another answer than most.
func (s *Set) contradictions() []Finding {
	var all, less []uint32
	short := 0
	s.equal(func(r *record) uint64 { return r.question }, func(run []uint32) {
		run = slices.DeleteFunc(run, func(i uint32) bool { return s.rows[i].free || s.rows[i].held || s.rows[i].ranked })
		votes := map[uint64]int{}
		best := uint64(0)
		for _, i := range run {
			r := &s.rows[i]
			if votes[r.answer]++; votes[r.answer] > votes[best] {
				best = r.answer
			}
		}
		if len(votes) < 2 {
			return
		}
		for _, i := range run {
			all = append(all, i)
			short += truth(s.rows[i].short)
			if s.rows[i].answer != best {
				less = append(less, i)
			}
		}
	})
	f := s.finding(Contradictions, ordered(all), 1, "rows whose question has other answers elsewhere", "the model learns to guess; for stories and the like it may be meant")
	if len(f) > 0 {
		f[0].drop = ordered(less)
		f[0].Serious = 2*short > len(all) && len(all) > len(s.rows)/100 // there is one right answer
	}
	return f
}

// single finds rows that are faulty by themselves.
func (s *Set) single() (list []Finding) {
	for _, k := range []struct {
		kind        Kind
		faults      fault
		serious     float64
		least       float64 // share from which on it is worth a word
		says, means string
	}{
		{Empty, faultEmpty, 0.001, 0, "rows without an answer", "the model learns to say nothing"},
		{Encoding, faultEncoding, 0.01, 0, "answers with damaged characters or entities of HTML", "the model learns to write them"},
		{QuestionEncoding, faultQuestionEncoding, 1, 0, "questions with damaged characters or entities of HTML", "the model does not learn to write them; right if it will be asked in such text"},
		{Secrets, faultSecret, 0, 0, "rows that may have a secret key, a payment card or a bank account", "a model may repeat its training data to anybody"},
		{Personal, faultPersonal, 0.1, 0, "rows with addresses of mail or of machines, or telephone numbers", "a model may repeat its training data to anybody"},
		{Refusals, faultRefusal, 0.05, 0.002, "answers that refuse", "the model refuses more"},
		{Phrases, faultPhrase, 1, 0.05, "answers that begin with a stock phrase", "so will the model's"},
		{CutOff, faultFence, 0.05, 0, "answers that end inside a block of code", "the model learns to break off"},
		{Repetition, faultRepeats, 0.05, 0, "answers that repeat themselves", "the model learns to go round in circles"},
		{Languages, faultOtherLanguage, 0.2, 0, "answers in another language than their question", "right for translations; else the model mixes languages"},
	} {
		var rows []uint32
		for i := range s.rows {
			if s.rows[i].faults&k.faults != 0 {
				rows = append(rows, uint32(i))
			}
		}
		if float64(len(rows)) <= k.least*float64(len(s.rows)) {
			continue
		}
		list = append(list, s.finding(k.kind, rows, k.serious, k.says, k.means)...)
	}
	return list
}

// RowsLeast is the number of rows below which a data set teaches no task. Long documents count by their size: bytesLeast.
const (
	RowsLeast  = 50
	bytesLeast = 100 << 10
)

// few finds training data that is too small.
func (s *Set) few() []Finding {
	rows, size := 0, 0
	for i := range s.rows {
		if r := &s.rows[i]; !r.held {
			rows++
			size += truth(r.free) * int(r.bytes)
		}
	}
	if rows == 0 || rows >= RowsLeast || size >= bytesLeast {
		return nil
	}
	return []Finding{{Kind: Few, Count: rows, Says: "too few rows to teach a task",
		Means: fmt.Sprintf("the model memorizes them; a style or a format takes %d to 100 rows, a task some hundred", RowsLeast)}}
}

// lengths finds rows that are far longer than the others.
func (s *Set) lengths() []Finding {
	if len(s.rows) < 20 {
		return nil
	}
	logs := make([]float64, len(s.rows))
	for i := range s.rows {
		logs[i] = math.Log(float64(s.rows[i].bytes) + 1)
	}
	in := slices.Sorted(slices.Values(logs))
	q1, q3 := in[len(in)/4], in[len(in)*3/4]
	limit := q3 + 3*max(q3-q1, 0.2)
	var rows []uint32
	for i, l := range logs {
		if l > limit {
			rows = append(rows, uint32(i))
		}
	}
	slices.SortFunc(rows, func(i, j uint32) int { return cmp.Compare(s.rows[j].bytes, s.rows[i].bytes) })
	return s.finding(Long, rows, 1, fmt.Sprintf("rows far longer than the others, which mostly have under %.0f characters", math.Exp(q3)),
		"they may be several rows in one; of what is longer than data.sequenceLength an answer may be trained on without its question: see data.tooLong")
}

// labels are the answers of data that sorts into classes, the commonest first; nil for other data.
func (s *Set) labels() (names []string, rows int) {
	const perClass = 20
	if s.many {
		return nil, 0
	}
	training := 0
	for i := range s.rows {
		training += truth(!s.rows[i].held)
	}
	for _, n := range s.classes {
		rows += n
	}
	if len(s.classes) < 2 || len(s.classes) > 50 || rows < perClass*len(s.classes) || 10*rows < 9*training {
		return nil, 0
	}
	for name := range s.classes {
		names = append(names, name)
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(s.classes[b], s.classes[a]), cmp.Compare(a, b)) })
	return names, rows
}

// balance finds classes that are rare, and classes that are written in two ways.
func (s *Set) balance() (list []Finding) {
	names, rows := s.labels()
	if names == nil {
		return nil
	}
	rare, few := []string{}, 0
	spelt, twice, again, respelt := map[string]string{}, []string{}, 0, map[string]string{}
	for _, name := range names {
		key := strings.ToLower(strings.Trim(name, " .!?\"'"))
		if first, ok := spelt[key]; ok {
			twice, again = append(twice, fmt.Sprintf("%q beside %q", name, first)), again+s.classes[name]
			respelt[name] = first
			continue
		}
		spelt[key] = name
		if n := s.classes[name]; float64(n) < 0.1*float64(rows)/float64(len(names)) {
			rare, few = append(rare, fmt.Sprintf("%q %d", name, n)), few+n
		}
	}
	if len(twice) > 0 {
		list = append(list, Finding{Kind: Spelling, Count: again, Serious: true, Says: "rows whose class is written in another way: " + strings.Join(twice, ", "),
			Means: "the model has to guess which way is meant", respelt: respelt})
	}
	if len(rare) > 0 {
		list = append(list, Finding{Kind: Classes, Count: few, Says: fmt.Sprintf("rows of rare classes: %s, of %d rows", strings.Join(rare, ", "), rows),
			Means: "the model will hardly ever answer with them"})
	}
	return list
}

// forms finds the few answers that are not written as almost all others are.
func (s *Set) forms() (list []Finding) {
	if names, _ := s.labels(); names != nil || len(s.rows) < 50 {
		return nil
	}
	for _, k := range []struct {
		is       form
		yes, not string
	}{
		{formJSON, "answers that are JSON where almost none are", "answers that are not JSON where almost all are"},
		{formStop, "answers that end like a sentence where almost none do", "answers that break off where almost all end like a sentence"},
		{formCapital, "answers that begin with a capital where almost none do", "answers that begin with a small letter where almost all begin with a capital"},
		{formMarkdown, "answers with markdown where almost none have it", "answers without markdown where almost all have it"},
	} {
		var with, without []uint32
		for i := range s.rows {
			if s.rows[i].faults&faultEmpty != 0 || s.rows[i].untrained {
				continue
			}
			if s.rows[i].form&k.is != 0 {
				with = append(with, uint32(i))
			} else {
				without = append(without, uint32(i))
			}
		}
		const most = 0.05 // a larger share is a style of its own
		for _, side := range []struct {
			rows []uint32
			says string
		}{{with, k.yes}, {without, k.not}} {
			if float64(len(side.rows)) <= most*float64(len(s.rows)) {
				list = append(list, s.finding(Form, side.rows, 1, side.says, "the model will sometimes do the same")...)
			}
		}
	}
	return list
}

// tongues finds languages that hardly any rows have.
func (s *Set) tongues() []Finding {
	var of [len(languages)][]uint32
	known := 0
	for i := range s.rows {
		if l := s.rows[i].spoken; l != 0 {
			of[l] = append(of[l], uint32(i))
			known++
		}
	}
	var list []Finding
	for l, rows := range of {
		if len(rows) > 0 && known >= 100 && len(rows)*20 < known {
			list = append(list, s.finding(Languages, rows, 1, "answers in "+language(l).String()+", which few rows have", "too few to learn the language, enough to slip into it")...)
		}
	}
	return list
}

// facts say what the data is like.
func (s *Set) facts() (list []string) {
	if names, rows := s.labels(); names != nil {
		var parts []string
		for _, n := range names[:min(len(names), 8)] {
			parts = append(parts, fmt.Sprintf("%s %.0f %%", n, 100*float64(s.classes[n])/float64(rows)))
		}
		list = append(list, fmt.Sprintf("the answers are %d classes: %s", len(names), strings.Join(parts, ", ")))
	}
	most, count, all := "", 0, 0
	for o, n := range s.openings {
		all += n
		if n > count || n == count && o < most {
			most, count = o, n
		}
	}
	if count*10 > all && all >= 100 {
		list = append(list, fmt.Sprintf("%.0f %% of the questions begin with %q", 100*float64(count)/float64(all), most))
	}
	if len(s.sample) > 64<<10 {
		var packed counter
		w, _ := flate.NewWriter(&packed, flate.DefaultCompression) // the level is valid
		_, _ = io.Copy(w, bytes.NewReader(s.sample))               // a counter takes everything
		_ = w.Close()
		ratio := float64(len(s.sample)) / float64(packed)
		is := "as varied as ordinary text"
		if ratio > 6 {
			is = "much of them is the same text again: templates, or few answers"
		}
		list = append(list, fmt.Sprintf("answers pack to 1/%.1f: %s", ratio, is))
	}
	return list
}

// counter counts the bytes that are written to it.
type counter int64

func (c *counter) Write(p []byte) (int, error) {
	*c += counter(len(p))
	return len(p), nil
}
