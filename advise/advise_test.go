package advise

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/forecast"
	"github.com/skein-ml/skein/worker/workertest"
)

func match(t *testing.T) metric.Metric {
	t.Helper()
	m, err := metric.Find("match")
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// trial has the first of n questions right, as many as make the score.
func trial(m metric.Metric, way Way, rows, n int, score, loss float64) Trial {
	t := Trial{Way: way, Name: string(way), Rows: rows, Loss: &loss}
	for i := range n {
		right := 0.0
		if float64(i) < math.Round(score*float64(n)/100) {
			right = 1
		}
		t.counts, t.losses = append(t.counts, []float64{right, 1}), append(t.losses, []float64{loss * (1 + float64(i%3)), 1 + float64(i%3)})
	}
	t.Score, t.Within = m.Of(t.counts, nil), compare.Around(m, t.counts)
	return t
}

func TestTheAdviceFollowsFromTheTrials(t *testing.T) {
	m := match(t)
	for _, c := range []struct {
		name                        string
		base, shots, retrieved, all float64 // all: of all weights; 0: not tried
		adapters                    [3]float64
		rows                        int
		targets                     int64
		loss                        float64 // of the adapters; the base has 3
		want                        Way
		sure                        bool
		says                        string
	}{
		{"an adapter wins", 5, 30, 30, 72, [3]float64{40, 55, 70}, 400, 1e3, 1, WayAdapter, true, "400 rows more than you have would bring an adapter to about"},
		{"all weights win", 5, 30, 30, 90, [3]float64{40, 50, 60}, 400, 1e3, 1, WayAllWeights, true, "All weights did better"},
		{"more than an adapter holds", 5, 30, 30, 0, [3]float64{40, 50, 60}, 1e6, 5e7, 1, WayAllWeights, true, "more rows than these trials can speak for"},
		{"the model can do it", 98, 99, 99, 0, [3]float64{97, 98, 99}, 400, 1e3, 1, WayPrompt, true, "as it is"},
		{"examples are enough", 10, 97, 98, 0, [3]float64{60, 80, 90}, 400, 1e3, 1, WayPrompt, true, "a prompt with examples"},
		{"facts repeat", 0, 2, 85, 0, [3]float64{5, 8, 12}, 400, 1e3, 1, WayRetrieve, true, "The questions repeat"},
		{"all rows would overtake", 5, 60, 60, 0, [3]float64{20, 40, 55}, 4000, 1e3, 1, WayAdapter, false, "All your 4,000 rows"},
		{"a flat curve does not", 5, 60, 60, 0, [3]float64{58, 58, 58}, 4000, 1e3, 1, WayPrompt, false, "The curve is flat"},
		{"only the loss falls", 0, 0, 0, 0, [3]float64{}, 400, 1e3, 1, WayNone, false, "--metric chrf"},
		{"nothing moves", 0, 0, 0, 0, [3]float64{}, 400, 1e3, 3, WayNone, false, "Even the loss did not fall"},
	} {
		e := evidence{metric: m, rows: c.rows, targets: c.targets, capacity: 5e6, trials: []Trial{
			trial(m, WayPrompt, 0, 100, c.base, 3), trial(m, WayPrompt, 5, 100, c.shots, 3), trial(m, WayRetrieve, 300, 100, c.retrieved, 3)}}
		for i, score := range c.adapters {
			e.trials = append(e.trials, trial(m, WayAdapter, 75<<i, 100, score, c.loss))
		}
		if c.all > 0 {
			e.trials = append(e.trials, trial(m, WayAllWeights, 300, 100, c.all, c.loss))
		}
		a := decide(e)
		text := a.Summary + " " + strings.Join(a.Reasons, " ")
		if a.Way != c.want || a.Sure != c.sure || a.Tune != (c.want == WayAdapter || c.want == WayAllWeights) || !strings.Contains(text, c.says) {
			t.Errorf("%s: %s, sure %t: %s", c.name, a.Way, a.Sure, text)
		}
	}
}

func TestALevelScoreIsNotCalledFlatWhileTheLossFalls(t *testing.T) {
	m := match(t)
	e := evidence{metric: m, rows: 94, trials: []Trial{trial(m, WayPrompt, 0, 8, 0, 3), trial(m, WayRetrieve, 80, 8, 100, 3),
		trial(m, WayAdapter, 6, 8, 37.5, 2.2), trial(m, WayAdapter, 12, 8, 37.5, 0.7)}}
	text := strings.Join(decide(e).Reasons, " ")
	if strings.Contains(text, "flat") || !strings.Contains(text, "the loss still falls") || !strings.Contains(text, "interval is too narrow with 8 questions") {
		t.Error(text)
	}
}

func TestAPowerLawIsProjectedAndFewQuestionsWidenIt(t *testing.T) {
	m := match(t)
	law := func(rows int) float64 { return 100 - 400/math.Sqrt(float64(rows)) }
	width := map[int]float64{}
	for _, n := range []int{50, 1000} {
		c := curve{metric: m}
		for _, rows := range []int{50, 100, 200, 400} {
			c.points = append(c.points, trial(m, WayAdapter, rows, n, law(rows), 1))
		}
		p := c.at(6400)
		if want := law(6400); math.Abs(p.Score-want) > 1 || p.Within.Low > want || p.Within.High < want {
			t.Errorf("%d questions: %+v, want %.1f", n, p, want)
		}
		width[n] = p.Within.High - p.Within.Low
	}
	if width[50] < 2*width[1000] {
		t.Errorf("the intervals have the widths %v", width)
	}
}

func TestRareWordsDecideWhatIsNearest(t *testing.T) {
	x := newIndex([]string{"What is the price of the lamp?", "What is the weight of the lamp?", "What is the price of the SOFA?", "沙发多少钱", "", "灯多重"})
	for query, want := range map[string]int{"how heavy: lamp, weight": 1, "the price of a sofa": 2, "沙发的价格": 3, "nothing alike": 0} {
		if got := x.nearest(query, 2); len(got) != 2 || got[0] != want {
			t.Errorf("%q finds %v, want %d first", query, got, want)
		}
	}
}

func TestExamplesShowEachClass(t *testing.T) {
	var rows []data.Example
	for i := range 70 {
		rows = append(rows, data.Example{Schema: data.SchemaCompletion, Completion: fmt.Sprint(i / 10)})
	}
	if got := varied(rows); len(got) != 7 || got[6].Completion != "6" {
		t.Errorf("seven classes are shown by %v", got)
	}
	if got := varied(rows[:20]); len(got) != fixedExamples {
		t.Errorf("two classes are shown by %v", got)
	}
}

func environment(t *testing.T) admit.Env {
	t.Helper()
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Close() })
	return admit.Env{FS: vfs.OS, Device: dev, CacheDir: t.TempDir()}
}

func TestASampleOfLargeDataIsBoundedAndCountsCopiesOnce(t *testing.T) {
	j := workertest.Job{Dir: t.TempDir()}
	var b strings.Builder
	const rows = 45_000
	for i := range rows + rows/10 {
		fmt.Fprintf(&b, `{"text":"%d"}`+"\n", i%rows)
	}
	j.Write(t, "rows.jsonl", b.String())
	s, err := readSample(t.Context(), environment(t), Config{Data: []string{j.Path("rows.jsonl")}})
	if err != nil {
		t.Fatal(err)
	}
	if len(s.train) != sampleRows || math.Abs(float64(s.distinct-rows)) > rows/100 {
		t.Errorf("%d rows are kept of %d distinct ones", len(s.train), s.distinct)
	}
}

func run(t *testing.T, rows string) *Report {
	t.Helper()
	j, env := workertest.New(t), environment(t)
	j.Write(t, "rows.jsonl", rows)
	card, err := forecast.Find(vfs.OS, "l4", "")
	if err != nil {
		t.Fatal(err)
	}
	r, err := Run(t.Context(), env, Config{Model: j.Path("model"), Data: []string{j.Path("rows.jsonl")}, Answers: 12, TrialRows: 24, AllWeights: true, Precision: device.F32,
		Settings: []string{"adapter={rank: 16}"}, // which all weights do without
		Machines: []Machine{{Name: "here", Price: 1}, {Name: "l4", Card: &card}}})
	if err != nil {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(env.CacheDir); len(left) > 0 {
		t.Errorf("%s is left behind", left[0].Name())
	}
	return r
}

func TestQuestionsThatRepeatFactsAreForRetrieval(t *testing.T) {
	var b strings.Builder
	for i := range 160 {
		b.WriteString(workertest.Chat(fmt.Sprintf("%s k%d", []string{"a", "b", "c", "d"}[i%4], i/4), fmt.Sprint(i/4*7919%1000)))
	}
	r := run(t, b.String())
	var ways []Way
	for _, trial := range r.Trials {
		ways = append(ways, trial.Way)
	}
	if want := []Way{WayPrompt, WayPrompt, WayRetrieve, WayRetrieve, WayAdapter, WayAdapter, WayAdapter, WayAllWeights}; !slices.Equal(ways, want) {
		t.Fatalf("tried %v", ways)
	}
	if r.Advice.Way != WayRetrieve || r.Advice.Tune || r.Trials[2].Score != 100 || *r.Trials[6].Loss >= *r.Trials[0].Loss {
		t.Errorf("the report is\n%s", r.Text())
	}
	if len(r.Costs) != 4 || !r.Costs[0].Measured || r.Costs[0].Money != r.Costs[0].Hours || r.Costs[0].Hours <= 0 || !r.Costs[3].Fits {
		t.Errorf("the costs are %+v", r.Costs)
	}
}

func TestPlainTextIsJudgedByItsLoss(t *testing.T) {
	var b strings.Builder
	for i := range 60 {
		fmt.Fprintf(&b, `{"text":"the sea is as it is, the sea is %d"}`+"\n", i)
	}
	if r := run(t, b.String()); r.Metric != "loss" || !r.Advice.Tune || !strings.Contains(r.Text(), "plain text") {
		t.Errorf("the report is\n%s", r.Text())
	}
}

func TestThreeRowsBelongIntoThePrompt(t *testing.T) {
	r := run(t, strings.Repeat(workertest.Rows(1, 3), 20))
	if text := r.Text(); r.Advice.Tune || len(r.Trials) > 0 || !strings.Contains(text, "3 rows cannot") || !strings.Contains(text, "57 rows repeat") {
		t.Errorf("the report is\n%s", text)
	}
}
