package inference

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/eval/skills"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/pretrained"
)

// CompareConfig says which models answer the same questions.
type CompareConfig struct {
	Base, Tuned    string
	Others         []string // further models, such as an earlier version: a path, or name=path
	Named          func(model string) (name, path string, err error)
	Judge          *judge.Judge  // says which answers are better; nil: nobody does
	Remote         *judge.Client // a model behind OpenAI's API that answers too; nil: none
	Price          *Price        // of the models' tokens; nil: it is not known
	Data           []string      // files, globs, or folders; of a folder the held-out split is taken
	Rows           data.Spec     // as in EvalConfig
	Metrics        []metric.Metric
	Answers        int    // questions of the data
	Skills         int    // questions about each general skill; 0: none
	System         string // a system message that helps the base
	Examples       int    // rows of the data that are shown to the base, and are not asked
	Curve          bool   // models between base and tuned take part too
	SequenceLength int    // tokens of a question with its answer
	Precision      device.DType
	MaxNewTokens   int
	Limit          int // target tokens after which measuring the loss stops; 0: all
}

// generalSkills is the metric of questions about general skills.
var generalSkills = metric.Metric{Name: "general skills", Score: func(s []float64) float64 { return 100 * s[0] / s[1] }}

func rightOrWrong(right bool) []float64 {
	if right {
		return []float64{1, 1}
	}
	return []float64{0, 1}
}

// asked is a row of the data that has an answer.
type asked struct {
	data.Example
	msgs []data.Message // of a chat: the turns before the answer
	want string
}

// comparison is a comparison under way.
type comparison struct {
	CompareConfig
	env      admit.Env
	spec     data.Spec
	asked    []asked
	wanted   [][]string // of each question, as metrics take it
	examples []asked
	general  []skills.Question
	adapter  bool   // the tuned model is an adapter over its base
	known    string // a file of the data on which the tuned model was trained; "": none is known
}

// Price is what a million tokens cost.
type Price struct{ In, Out float64 }

// player is an opened model with the contestants that it plays.
type player struct {
	path  string
	files *pretrained.Model // nil: it has played
	as    []*contestant
}

// Compare has a tuned model, its base and others answer the same questions, and says which one is better.
func Compare(ctx context.Context, env admit.Env, c CompareConfig) (err error) {
	x := &comparison{CompareConfig: c, env: env, general: skills.Questions(1, c.Skills)}
	tuned := &contestant{name: "tuned"}
	players := []*player{{path: c.Base, as: []*contestant{{name: "base"}}}}
	if c.Examples > 0 || c.System != "" {
		players[0].as = append(players[0].as, &contestant{name: console.FewShotBase, helped: true})
	}
	if c.Named == nil {
		c.Named = func(model string) (name, path string, err error) { return model, model, nil }
	}
	for _, o := range c.Others {
		name, path, err := c.Named(o)
		if err != nil {
			return err
		}
		players = append(players, &player{path: path, as: []*contestant{{name: name}}})
	}
	players = append(players, &player{path: c.Tuned, as: []*contestant{tuned}})
	defer func() {
		for _, p := range players {
			if p.files != nil {
				err = errors.Join(err, p.files.Close())
			}
		}
	}()
	if err := x.open(ctx, players); err != nil {
		return err
	}
	if err := x.read(ctx, players[len(players)-1].files); err != nil {
		return err
	}
	if err := x.shareTemplate(players); err != nil {
		return err
	}
	if x.known = trainedOn(env.FS, c.Tuned, players[len(players)-1].files.Model, x.spec.Train); x.known != "" {
		env.Note("tuned was trained on %s, so its answers and loss tell what it remembers; whether the tuning was worth it, rows tell that it has not seen", x.known)
	}
	rivals, err := x.playAll(ctx, players)
	if err != nil {
		return err
	}
	if c.Curve {
		if err := x.curve(ctx, players[0].path, players[len(players)-1].path); err != nil {
			return err
		}
	}
	x.conclude(tuned, rivals)
	return x.ask(ctx, tuned, rivals)
}

// playAll examines all models, and returns the rivals of the last one, the base first.
func (x *comparison) playAll(ctx context.Context, players []*player) (rivals []*contestant, err error) {
	remote, err := x.examineRemote(ctx) // first, so that a wrong key shows at once
	if err != nil {
		return nil, err
	}
	for _, p := range players {
		files := p.files
		p.files = nil
		m, err := ready(ctx, x.env, p.path, files, x.SequenceLength, evalRows, x.Precision)
		if err != nil {
			return nil, err
		}
		if err := x.play(ctx, m, p.as...); err != nil {
			return nil, err
		}
		rivals = append(rivals, p.as...)
	}
	return append(rivals[:len(rivals)-1], remote...), nil
}

// open opens the models, and chooses the length of a sequence, which all have to take.
func (x *comparison) open(ctx context.Context, players []*player) (err error) {
	most := compareTokens
	for _, p := range players {
		if p.path, _, err = admit.FetchModel(ctx, x.env, p.path, ""); err != nil {
			return err
		}
		if p.files, err = pretrained.Open(p.path); err != nil {
			return err
		}
		most = min(most, p.files.Config().MaxPositions)
	}
	if x.SequenceLength == 0 {
		x.SequenceLength = most
	}
	_, x.adapter = players[len(players)-1].files.Model.(*weights.Adapted)
	return nil
}

// shareTemplate gives the tuned model's chat template to the models that have none, if the questions are chats.
func (x *comparison) shareTemplate(players []*player) error {
	if !slices.ContainsFunc(x.asked, func(row asked) bool { return row.Schema != data.SchemaCompletion }) {
		return nil
	}
	template := players[len(players)-1].files.Template
	if template == "" {
		return fmt.Errorf("model %s has no chat template, and the rows are chats: give rows with prompt and completion, or tune it with --set data.chatTemplate=chatml", x.Tuned)
	}
	for _, p := range players {
		if p.files.Template != "" {
			continue
		}
		change, err := p.files.SetChatTemplate(template)
		if err != nil {
			return fmt.Errorf("%s has no chat template, and cannot take the tuned model's: %w", p.as[0].name, err)
		}
		if x.Curve && p == players[0] && change.Rows > 0 {
			return fmt.Errorf("the chat template of %s has added tokens to %s, so their weights cannot be interpolated: leave out --curve", x.Tuned, x.Base)
		}
		x.env.Note("%s has no chat template, so it is asked through the tuned model's, on which it was not trained", p.as[0].name)
	}
	return nil
}

// compareTokens is the length of a question with examples and answer, if the user names none.
const compareTokens = 1024

// read reads the questions and the examples, with the templates of the tuned model's training.
func (x *comparison) read(ctx context.Context, tuned *pretrained.Model) error {
	names, err := admit.FetchData(ctx, x.env, x.Data, source.Validation)
	if err != nil {
		return err
	}
	files, err := data.HeldOut(x.env.FS, names)
	if err != nil {
		return err
	}
	if x.spec, err = specFor(x.env, x.Rows, files, tuned); err != nil {
		return err
	}
	x.spec.Validation = files
	var rows []asked
	err = data.Examples(ctx, x.env.FS, x.spec, true, func(e data.Example) bool {
		if msgs, _, want, ok := e.Question(); ok {
			rows = append(rows, asked{e, msgs, want})
		}
		return len(rows) < x.Answers+x.Examples
	})
	if err != nil {
		return err
	}
	if len(rows) <= x.Examples {
		return fmt.Errorf("the data has %s with an answer, and %d are shown as examples: give more data, or lower --examples", console.Plural(len(rows), "row"), x.Examples)
	}
	x.examples, x.asked = rows[:x.Examples], rows[x.Examples:]
	if len(x.asked) < x.Answers {
		shown := ""
		if x.Examples > 0 {
			shown = fmt.Sprintf(", and --examples shows the first %d of them to the base", x.Examples)
		}
		x.env.Note("%s asked, not %d: the data has %s with an answer%s", questionsAre(len(x.asked)), x.Answers, console.Plural(len(rows), "row"), shown)
	}
	var wanted []string
	for _, r := range x.asked {
		wanted = append(wanted, r.want)
		x.wanted = append(x.wanted, []string{r.want})
	}
	if len(x.Metrics) == 0 {
		x.Metrics = []metric.Metric{metric.Fitting(wanted)}
	}
	for _, m := range x.Metrics {
		if m.Count == nil && m.For == nil {
			return fmt.Errorf("metric %s needs no answers, and this compares answers; skein eval measures it", m.Name)
		}
	}
	x.Metrics, err = fitted(x.Metrics, wanted)
	return err
}

func questionsAre(n int) string {
	if n == 1 {
		return "1 question is"
	}
	return fmt.Sprintf("%d questions are", n)
}

// play examines the contestants that a loaded model plays, and closes the model.
func (x *comparison) play(ctx context.Context, m *opened, as ...*contestant) (err error) {
	defer func() { err = errors.Join(err, m.close()) }()
	for _, c := range as {
		if err := x.examine(ctx, c, m); err != nil {
			return err
		}
		if !c.helped {
			if err := x.heldOut(ctx, c, m); err != nil {
				return err
			}
		}
		x.env.Tell(x.event(c))
	}
	return nil
}

// curve examines models between base and tuned.
func (x *comparison) curve(ctx context.Context, base, tuned string) error {
	for _, percent := range []int{75, 50, 25} {
		mixed, err := pretrained.OpenBetween(base, tuned, float64(percent)/100)
		if err != nil {
			return err
		}
		m, err := ready(ctx, x.env, tuned, mixed, x.SequenceLength, evalRows, x.Precision)
		if err != nil {
			return err
		}
		if err := x.play(ctx, m, &contestant{name: fmt.Sprintf("%d %% of the change", percent)}); err != nil {
			return err
		}
	}
	return nil
}

const (
	// SkillsUsual is the number of questions about each general skill, if the user names none.
	SkillsUsual = 10
	// fewQuestions is the number of questions below which one answer moves a score by more than two points.
	fewQuestions = 50
)

// conclude says in words what was shown.
func (x *comparison) conclude(tuned *contestant, rivals []*contestant) {
	for _, m := range x.Metrics {
		mine := m.Counts(tuned.answers, x.wanted)
		for _, r := range rivals {
			if r.mute {
				continue // it was said why
			}
			x.tell(r.name, m.Name, compare.Paired(m, mine, m.Counts(r.answers, x.wanted)), len(x.asked), x.known != "")
		}
	}
	if n := len(x.asked); n < fewQuestions {
		x.env.Note("the data was measured by only %s, so each answer counts about %.1f points; a hundred show differences of about ten", console.Plural(n, "question"), 100/float64(n))
	}
	if len(tuned.skills) == 0 {
		return
	}
	d := compare.Paired(generalSkills, tuned.skills, rivals[0].skills)
	x.tell(rivals[0].name, generalSkills.Name, d, len(x.general), false)
	if n := len(x.general); n < fewQuestions {
		x.env.Note("general skills were measured by only %d questions, so each answer counts %.1f points; --skills %d asks %d", n, 100/float64(n), SkillsUsual, n/x.Skills*SkillsUsual)
	}
	if d.Verdict == compare.Worse {
		advice := "; --curve shows what a share of the change keeps"
		if x.Curve {
			advice = ", or take a share of the change: skein merge --share"
		}
		gentler := "at a lower learning rate, for fewer steps or as an adapter"
		if x.adapter {
			gentler = "at a lower learning rate or for fewer steps"
		}
		x.env.Note("the tuning made the model forget %.0f of 100 points of its general skills: tune %s%s", math.Abs(d.By), gentler, advice)
	}
}

// tell says how tuned and a rival differ. Known says that tuned was trained on the rows of the questions.
func (x *comparison) tell(rival, on string, d compare.Difference, questions int, known bool) {
	x.env.Tell(console.Compared{Model: "tuned", With: rival, On: on, Known: known, Questions: questions,
		By: d.By, Low: d.Within.Low, High: d.Within.High, Chance: d.Chance, Verdict: string(d.Verdict)})
}
