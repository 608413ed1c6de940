package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/source"
	dataversion "github.com/skein-ml/skein/data/version"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/admit"
)

func newAdd(std streams) *cobra.Command {
	var job jobFlags
	var output string
	var held []string
	cfg := dataversion.Config{FS: vfs.OS}
	c := &cobra.Command{
		Use:   "add DATASET FILE…",
		Short: "Add rows to a data set, as its next version",
		Long: `Make the next version of a data set: DATASET/v1, v2 and so on, each a folder that a job
names as data.train and data.validation. It records what was added, by whom and from
where. Rows that are there already are skipped, and a new answer to a question replaces
the old one. Corrections from skein eval --review leave the validation data, so that no
row is on both sides. -f and --set say how rows are read; later versions remember that.`,
		Example: `  skein data add words train.jsonl --hold-out 0.1 --from "CMUdict 0.7b"
  skein data add words train.csv --set data.columns.question=Frage --set data.columns.answer=Antwort -m "German columns"`,
		Args: args("DATASET", "FILE…"),
		RunE: func(c *cobra.Command, args []string) (err error) {
			if err := oneOf("output", output, outputText, outputJSON); err != nil {
				return err
			}
			if !(cfg.HoldOut >= 0 && cfg.HoldOut <= 0.5) {
				return usageError{fmt.Errorf("--hold-out is %g; give a share of at most 0.5, such as 0.1", cfg.HoldOut)}
			}
			if cfg.Spec, err = job.rows(std); err != nil {
				return err
			}
			cfg.Set, cfg.Spec.Train, cfg.Spec.Validation, cfg.Spec.Threads = args[0], args[1:], held, runtime.NumCPU()
			cfg.Time, cfg.By = time.Now(), cmp.Or(cfg.By, userName())
			return runAdd(c.Context(), std, cfg, output)
		},
	}
	f := c.Flags()
	f.StringVarP(&job.file, "file", "f", "", "a job file, whose data.columns and data.template say how rows are read")
	rowsFlag(c, &job.settings)
	f.StringArrayVar(&held, "validation", nil, "rows for the validation data; may be repeated")
	f.Float64Var(&cfg.HoldOut, "hold-out", 0, "share of the new questions that go to the validation data, such as 0.1")
	f.BoolVar(&cfg.Replace, "replace", false, "the files are all training rows, as after skein data review; others are left out")
	f.StringVar(&cfg.From, "from", "", "where the rows come from")
	f.StringVar(&cfg.By, "by", "", "who adds them; default: your login name")
	f.StringVarP(&cfg.Note, "message", "m", "", "why they are added")
	outputFlag(c, &output)
	return c
}

// rows is the part of a data.Spec that says how rows are read, from the job file or from --set alone.
func (f *jobFlags) rows(std streams) (data.Spec, error) {
	if f.file == "" {
		return rowsOf(f.settings)
	}
	job, err := f.read(std)
	if err != nil {
		return data.Spec{}, err
	}
	return rowsOfJob(job), nil
}

func userName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return cmp.Or(os.Getenv("USER"), "unknown")
}

// addedVersion is the result of skein data add.
type addedVersion struct {
	Folder string `json:"folder,omitempty"` // "": there was nothing new
	*dataversion.Record
}

func runAdd(ctx context.Context, std streams, cfg dataversion.Config, output string) (err error) {
	progress := std.progress("adding the rows")
	defer progress.Close()
	env := admit.Env{FS: vfs.OS, Program: version, Emit: progress.Emit}
	for _, name := range append(cfg.Spec.Train, cfg.Spec.Validation...) {
		if strings.HasPrefix(name, "hub:") && cfg.From == "" { // its files have names in the cache
			cfg.From = name
		}
	}
	if cfg.Spec.Train, err = admit.FetchData(ctx, env, cfg.Spec.Train, source.Train); err == nil && len(cfg.Spec.Validation) > 0 {
		if cfg.Spec.Validation, err = admit.FetchData(ctx, env, cfg.Spec.Validation, source.Validation); err == nil {
			cfg.Spec.Validation, err = data.HeldOut(vfs.OS, cfg.Spec.Validation)
		}
	}
	if err != nil {
		return err
	}
	r, err := dataversion.Add(ctx, cfg)
	if progress.Close(); errors.Is(err, dataversion.ErrNothingNew) {
		return std.report(output, addedVersion{}, err.Error()+"\n")
	} else if _, bad := errors.AsType[*data.RowError](err); bad {
		cause, _, _ := strings.Cut(err.Error(), ", or have such rows skipped") // that is a setting of jobs
		return fmt.Errorf("%s; no version was made, and skein data fix writes a copy without such rows", cause)
	} else if err != nil {
		return err
	}
	dir := filepath.Join(cfg.Set, r.Name)
	text := fmt.Sprintf("%s: %s for training, %d for validation\n%s\n", dir, console.Plural(dataversion.Rows(r.Train), "row"), dataversion.Rows(r.Validation), r.Changes)
	if n := r.Changes.Similar; n > 0 {
		text += fmt.Sprintf("! %s almost the same as validation rows; skein data check %[2]s --validation %[2]s shows them\n", trainingRowsAre(n), console.ShellWord(dir))
	}
	if r.Changes.Moved > 0 {
		text += "the validation data has lost rows that were hard, so its scores rise by themselves; skein compare asks two models the same rows\n"
	}
	text += "to train on it: --set " + console.ShellWord("data.train="+dir)
	if len(r.Validation) > 0 {
		text += " --set " + console.ShellWord("data.validation="+dir)
	}
	return std.report(output, addedVersion{dir, &r}, text+"\n")
}

func trainingRowsAre(n int) string {
	if n == 1 {
		return "1 training row is"
	}
	return fmt.Sprintf("%d training rows are", n)
}

func newDataLog(std streams) *cobra.Command {
	var output string
	c := &cobra.Command{
		Use:   "log DATASET",
		Short: "List the versions of a data set",
		Long: `List the versions that skein data add has made: what each added, by whom, when and from
where. The exit status is 1 if the files of a version were changed since.`,
		Example: `  skein data log words`,
		Args:    args("DATASET"),
		RunE: func(_ *cobra.Command, args []string) error {
			if err := oneOf("output", output, outputText, outputJSON); err != nil {
				return err
			}
			return runDataLog(std, args[0], output)
		},
	}
	outputFlag(c, &output)
	return c
}

func runDataLog(std streams, set, output string) error {
	if isVersion(set) {
		set = filepath.Join(set, "..")
	}
	log, err := dataversion.Log(vfs.OS, set)
	if err != nil {
		return err
	}
	if len(log) == 0 {
		return usageError{fmt.Errorf("%s has no versions; `skein data add %s FILE…` makes the first", set, console.ShellWord(set))}
	}
	if err := std.report(output, log, versionsText(log)); err != nil {
		return err
	}
	for _, r := range log {
		if err := r.Verify(vfs.OS, filepath.Join(set, r.Name)); err != nil {
			return err
		}
	}
	return nil
}

// versionsText is the table of versions.
func versionsText(log []dataversion.Record) string {
	var rows [][]string
	for _, r := range log {
		var files []string
		for _, f := range r.Sources {
			files = append(files, filepath.Base(f.Name))
		}
		from := console.Clip(strings.Join(files, ", "), 40)
		if r.From != "" {
			from = r.From + " (" + from + ")"
		}
		rows = append(rows, []string{
			r.Name, r.Time.Local().Format("2006-01-02 15:04"), r.By, fmt.Sprint(dataversion.Rows(r.Train)), fmt.Sprint(dataversion.Rows(r.Validation)), r.Changes.String(), from, r.Note,
		})
	}
	return console.Table([]string{"VERSION", "ADDED", "BY", "TRAINING", "VALIDATION", "CHANGES", "FROM", "NOTE"}, rows)
}
