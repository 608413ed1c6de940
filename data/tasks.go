package data

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/skein-ml/skein/internal/vfs"
)

// tasksName is the file of a data set of [Prompts] that has a line for each pack.
const tasksName = "prompts.jsonl"

// Task is a prompt for the model to answer.
type Task struct {
	Prompt  json.RawMessage `json:"prompt"` // a list of messages, or plain text
	Tools   json.RawMessage `json:"tools,omitempty"`
	Answer  string          `json:"answer,omitempty"`  // the right one; "": the row has none
	Columns json.RawMessage `json:"columns,omitempty"` // the row's other columns
}

// task is the line of an example in that file.
func (e Example) task() []byte {
	t := Task{Tools: e.Tools, Columns: e.Columns, Answer: e.Completion}
	var prompt any = e.Prompt
	if last := len(e.Messages) - 1; last >= 0 {
		turns := standardTurns(e.Messages[:last])
		for i := range turns {
			turns[i].Weight = nil
		}
		prompt, t.Answer = turns, e.Messages[last].Content
	}
	t.Prompt, _ = json.Marshal(prompt) // texts, and JSON that has been read
	line, _ := json.Marshal(t)
	return append(line, '\n')
}

// Question is the prompt: a chat, or plain text.
func (t Task) Question() (chat []Message, text string, err error) {
	if len(t.Prompt) > 0 && t.Prompt[0] == '"' {
		err = json.Unmarshal(t.Prompt, &text)
		return nil, text, err
	}
	var turns []json.RawMessage
	if err := json.Unmarshal(t.Prompt, &turns); err != nil {
		return nil, "", err
	}
	chat, _, err = ReadDialogue(turns, nil)
	return chat, "", err
}

// appendTask writes the line of the next pack.
func (w *writer) appendTask(line []byte) (err error) {
	if w.tasks == nil {
		if w.tasksFile, err = w.fsys.Create(filepath.Join(w.dir, tasksName)); err != nil {
			return err
		}
		w.tasks = bufio.NewWriter(w.tasksFile)
	}
	_, err = w.tasks.Write(line)
	return err
}

func (w *writer) closeTasks() error {
	if w.tasks == nil {
		return nil
	}
	f := w.tasksFile
	err := errors.Join(w.tasks.Flush(), f.Sync(), f.Close())
	w.tasks = nil
	return err
}

// Tasks are the prompts of a data set, by the numbers of its packs. Close them when done.
type Tasks struct {
	Hash string // of all
	file vfs.File
	ends []int64 // of the lines
}

// OpenTasks opens the prompts of a data set with so many packs.
func OpenTasks(fsys vfs.FS, dir string, packs int64) (*Tasks, error) {
	name := filepath.Join(dir, tasksName)
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	t, sum, buf := &Tasks{file: f}, sha256.New(), make([]byte, 1<<16)
	for at := int64(0); err == nil; {
		var n int
		n, err = f.Read(buf)
		sum.Write(buf[:n])
		for rest := buf[:n]; len(rest) > 0; {
			line, after, whole := bytes.Cut(rest, []byte("\n"))
			if at += int64(len(line)); whole {
				at++
				t.ends = append(t.ends, at)
			}
			rest = after
		}
	}
	if errors.Is(err, io.EOF) && int64(len(t.ends)) != packs {
		err = fmt.Errorf("%s has %d prompts of %d; remove its folder, and the data is prepared again", name, len(t.ends), packs)
	}
	if !errors.Is(err, io.EOF) {
		return nil, errors.Join(err, f.Close())
	}
	t.Hash = hex.EncodeToString(sum.Sum(nil))
	return t, nil
}

// Len is the number of prompts.
func (t *Tasks) Len() int64 { return int64(len(t.ends)) }

// At reads a prompt.
func (t *Tasks) At(i int64) (task Task, err error) {
	var from int64
	if i > 0 {
		from = t.ends[i-1]
	}
	line := make([]byte, t.ends[i]-from)
	if n, err := t.file.ReadAt(line, from); n < len(line) {
		return task, fmt.Errorf("%s: %w", tasksName, err)
	}
	err = json.Unmarshal(line, &task)
	return task, err
}

// Close closes the file.
func (t *Tasks) Close() error { return t.file.Close() }
