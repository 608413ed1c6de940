package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/jobspec/recipe"
	"github.com/skein-ml/skein/serve"
)

const (
	outputText = "text"
	outputJSON = "json"
)

func newRoot(std streams, eng engine) *cobra.Command {
	root := &cobra.Command{
		Use:   "skein",
		Short: "Fine-tune language models: same bits always, nothing lost",
		Long: `Skein fine-tunes language models. A job file says what to train, and the resulting
weights do not depend on threads, workers or interruptions.

Exit status:
  0    success
  1    failure; one line on standard error says what to do
  2    invalid command line or job file; nothing was started
  3    the job needs more memory than allowed; nothing was started
  4    no such job, or the name is ambiguous
  5    no coordinator can answer
  6    timed out
  7    the job was canceled
  8    a worker or server cannot use its GPU; a new process may, so start it again
  130  interrupted; the same command resumes a local job, and a cluster job
       keeps running`,
		Example: `  skein import SmolLM2-135M-Instruct.Q4_1.gguf ./SmolLM2-135M-Instruct
  skein init ./SmolLM2-135M-Instruct train.jsonl
  skein plan -f job.yaml
  skein train -f job.yaml
  skein generate ./pronounce "Pronounce: skein"
  skein submit -f job.yaml --watch --coordinator 10.0.0.1:7401,10.0.0.2:7401`,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return unknownCommand(c, args[0])
		},
	}
	helpOrVersion(root, std)
	root.PersistentPreRunE = refuseAddresses
	root.CompletionOptions.HiddenDefaultCmd = true
	root.SetIn(std.in)
	root.SetOut(std.out)
	root.SetErr(std.err)
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		if words := c.Flags().Args(); !c.HasParent() && len(words) > 0 { // the flag is one of the command that was meant
			return unknownCommand(c, words[0])
		}
		if strings.HasPrefix(unknownFlag(err), "resume") && c.Name() == "train" {
			return usageError{fmt.Errorf("%s; skein train goes on from the newest checkpoint by itself when the same command is given again", plainly(err))}
		}
		if unknownFlag(err) == "api-key" && (c.Name() == "serve" || c.Name() == "router") {
			return usageError{fmt.Errorf("%s; put the key into the variable %s, or several into a file for --api-keys", plainly(err), serve.KeyVariable)}
		}
		if key := keyAsFlag(c, err); key != "" {
			return usageError{fmt.Errorf("%s; that is a key of the job file: --set %s=…", plainly(err), key)}
		}
		if near := nearFlag(c, err); near != "" {
			return usageError{fmt.Errorf("%s; did you mean --%s?", plainly(err), near)}
		}
		return usageError{fmt.Errorf("%s; see `%s --help`", plainly(err), c.CommandPath())}
	})
	group(root, "On this machine:", newAdvise(std), newInit(std, eng), newTrain(std, eng), newPlan(std, eng), newGenerate(std, eng), newEval(std, eng), newSideBySide(std, eng), endOnGPUFault(newServe(std, eng)), newExport(std, eng),
		newCheckpoints(std), newReport(std), newSweep(std),
		newImport(std), newImportRecipe(std), newMerge(std, eng), newAdapters(std), newData(std, eng), newDoctor(std), newBench(std), newVersion(std), newMan(std))
	group(root, "On a cluster, from any machine:", newSubmit(std), newJobs(std), newDescribe(std), newLogs(std), newWatch(std), newPage(std), newWait(std),
		newScale(std), newPause(std), newResume(std), newCancel(std), newModels(std, eng), newPromote(std), newRollback(std), newVerify(std), newDeploy(std), newNodes(std), newPortForward(std))
	group(root, "To run a cluster:", newCoordinator(std), endOnGPUFault(newWorker(std)), newRouter(std), newCerts(std))
	return root
}

// unknownCommand is the error of a word that is no command, with those that it resembles.
func unknownCommand(root *cobra.Command, word string) error {
	root.SuggestionsMinimumDistance = 2
	if like := root.SuggestionsFor(word); len(like) > 0 {
		path := root.CommandPath() + " "
		return usageError{fmt.Errorf("unknown command %q; did you mean %s?", word, path+strings.Join(like, " or "+path))}
	}
	return usageError{fmt.Errorf("unknown command %q; `%s --help` lists the commands", word, root.CommandPath())}
}

// plainly is a complaint about a flag without the name of the function that could not read it.
func plainly(err error) string {
	text := err.Error()
	if flag, _, found := strings.Cut(text, ": strconv."); found && errors.Is(err, strconv.ErrSyntax) {
		return flag + ": it is no number"
	}
	if flag, _, found := strings.Cut(text, ": time: "); found {
		return flag + ": it is no time, such as 30s or 5m"
	}
	return text
}

// group adds commands that the help shows together.
func group(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}

// args refuses a wrong count of arguments, naming those that the command takes.
func args(want ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, got []string) error {
		if err := misplaced(c, want, got); err != nil {
			return err
		}
		atLeast := len(want)
		open := atLeast > 0 && strings.HasSuffix(want[atLeast-1], "…")
		if len(got) == atLeast || open && len(got) >= atLeast {
			return nil
		}
		if atLeast == 0 && c.HasSubCommands() {
			return unknownCommand(c, got[0])
		}
		if atLeast == 0 && c.Flags().Lookup("file") != nil {
			if err := notAJobFile(c, got[0]); err != nil {
				return err
			}
		}
		if atLeast == 0 {
			return usageError{fmt.Errorf("%s takes no arguments, but was given %q; see `%s --help`", c.CommandPath(), got[0], c.CommandPath())}
		}
		plural := "s"
		if len(got) == 1 {
			plural = ""
		}
		return usageError{fmt.Errorf("%s takes %s, but was given %d argument%s; see `%s --help`", c.CommandPath(), strings.Join(want, " "), len(got), plural, c.CommandPath())}
	}
}

// dataNames are the endings of files that hold data, and no job.
var dataNames = []string{".jsonl", ".ndjson", ".csv", ".tsv", ".parquet", ".arrow", ".xlsx", ".txt"}

func isDataName(file string) bool {
	file = strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(file), ".gz"), ".zst")
	return slices.ContainsFunc(dataNames, func(end string) bool { return strings.HasSuffix(file, end) })
}

// notAJobFile is the error of a file that was given without -f, or is none that describes a job; nil for other words.
func notAJobFile(c *cobra.Command, word string) error {
	there, err := vfs.Exists(vfs.OS, word)
	switch end := strings.ToLower(filepath.Ext(word)); {
	case err == nil && there && isDataName(word):
		return usageError{fmt.Errorf("%s is data, not a job file; `skein init MODEL %s` writes a job file for it", word, console.ShellWord(word))}
	case end != ".yaml" && end != ".yml":
		return nil
	case err == nil && there:
		return usageError{fmt.Errorf("a job file is given with -f: `%s -f %s`", c.CommandPath(), console.ShellWord(word))}
	}
	return usageError{fmt.Errorf("%s: no such file; `skein init MODEL DATA…` writes a job file, and `%s -f` takes it", word, c.CommandPath())}
}

// jobFlags are the flags of every command that reads a job file.
type jobFlags struct {
	file     string
	settings []string
}

func (f *jobFlags) add(c *cobra.Command) {
	c.Flags().StringVarP(&f.file, "file", "f", "", "the job file; - is standard input")
	setFlag(c, &f.settings)
}

func setFlag(c *cobra.Command, settings *[]string) {
	c.Flags().StringArrayVar(settings, "set", nil, "set a key of the job file, such as train.steps=8; may be repeated")
}

// read returns the job, completed and validated.
func (f *jobFlags) read(std streams) (*jobspec.Job, error) {
	switch f.file {
	case "":
		return nil, usageError{fmt.Errorf("which job? give -f job.yaml")}
	case "-":
		return jobspec.Read("standard input", std.in, f.settings...)
	}
	job, err := jobspec.ReadFile(f.file, f.settings...)
	switch failed, ok := errors.AsType[*fs.PathError](err); {
	case ok && errors.Is(err, fs.ErrNotExist):
		return nil, usageError{fmt.Errorf("job file %s: no such file; check the path", f.file)}
	case ok:
		return nil, usageError{fmt.Errorf("job file %s: %w; give a file that can be read", f.file, failed.Err)}
	}
	if err != nil && isDataName(f.file) {
		return nil, usageError{fmt.Errorf("%s is data, not a job file; `skein init MODEL %s` writes a job file for it", f.file, console.ShellWord(f.file))}
	}
	if _, invalid := errors.AsType[*jobspec.Invalid](err); invalid {
		if src, readErr := readRecipe(f.file); readErr == nil {
			if tool := recipe.ToolOf(src); tool != "" {
				return nil, usageError{fmt.Errorf("%s is a recipe of %s, not a job file; `skein import-recipe %s` makes one of it", f.file, tool, console.ShellWord(f.file))}
			}
		}
	}
	return job, err
}

// reading runs do. Its error is a usageError if the job named a model or data that were
// not there: nothing was started.
func reading(job *jobspec.Job, do func() error) error {
	missing := client.Missing(vfs.OS, job)
	err := do()
	refused, named := errors.AsType[*hub.Error](err) // the job names what a hub does not have, or does not give
	missing = missing || named && !refused.Passing()
	if err != nil && missing && !errors.Is(err, context.Canceled) {
		return usageError{err}
	}
	return err
}

// cacheFlag adds --cache.
func cacheFlag(c *cobra.Command, dir *string) {
	c.Flags().StringVar(dir, "cache", defaultCache(), "folder of prepared data sets")
}

// defaultCache is the user's cache folder, or a temporary one for a process
// that has no home.
func defaultCache() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	return filepath.Join(dir, "skein", "data")
}

// outputFlag adds -o.
func outputFlag(c *cobra.Command, output *string) {
	c.Flags().StringVarP(output, "output", "o", outputText, "text, or json for machines")
}

// oneOf refuses a flag whose value is none of the words.
func oneOf(flag, value string, words ...string) error {
	if slices.Contains(words, value) {
		return nil
	}
	return usageError{fmt.Errorf("--%s is %q; it is one of %s", flag, value, strings.Join(words, ", "))}
}

// object prints a value as JSON on one line.
func (s streams) object(v any) error {
	enc := json.NewEncoder(s.out)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// report prints a result: as one JSON object, or as text.
func (s streams) report(output string, v any, text string) error {
	if output != outputJSON {
		_, err := fmt.Fprint(s.out, text)
		return err
	}
	enc := json.NewEncoder(s.out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}
