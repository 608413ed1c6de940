package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"golang.org/x/term"

	"github.com/skein-ml/skein/data/review"
)

// reviewer shows rows in a terminal and takes keys, or lines where there is none.
type reviewer struct {
	std     streams
	session *review.Session
	screen  *os.File // the keyboard of a person; nil: lines come from a pipe
	lines   *bufio.Reader
	at      int
	whole   bool // long texts are shown to their end
}

func newReviewer(std streams, s *review.Session) *reviewer {
	r := &reviewer{std: std, session: s, lines: bufio.NewReader(std.in)}
	if os.Getenv("TERM") != "dumb" {
		r.screen = terminal(std.in)
	}
	return r
}

const reviewKeys = "k keep · d drop · e edit · u undo · b back · n next · a all of it · q stop"

// run goes through the rows until all are decided, or the person stops.
func (r *reviewer) run(ctx context.Context) error {
	c := r.session.Counts()
	if r.at = c.Next; r.at == c.Queue {
		fmt.Fprintln(r.std.err, "all of these rows are decided")
		return nil
	}
	fmt.Fprintln(r.std.err, reviewKeys)
	for {
		row, err := r.session.Row(r.at)
		if err != nil {
			return err
		}
		r.show(row)
		key, err := r.key(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		r.whole = false
		switch key {
		case "q", "\x03", "\x04":
			return nil
		case "k":
			err = r.decide(review.Keep, nil)
		case "d":
			err = r.decide(review.Drop, nil)
		case "e":
			err = r.edit(ctx, row)
		case "u":
			err = r.session.Decide(r.at, review.Open, nil)
		case "b", "\x1b[D", "\x1b[A":
			r.at = max(0, r.at-1)
		case "n", "\x1b[C", "\x1b[B":
			r.at = min(r.session.Counts().Queue-1, r.at+1)
		case "a":
			r.whole = true
		default:
			fmt.Fprintln(r.std.err, reviewKeys)
		}
		if errors.Is(err, io.EOF) || ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			fmt.Fprintf(r.std.err, "skein: %v\n", err)
		}
		if c := r.session.Counts(); c.Next == c.Queue && (key == "k" || key == "d" || key == "e") {
			return nil
		}
	}
}

// decide notes a choice and goes to the next row; behind the last one, to the first without a decision.
func (r *reviewer) decide(choice review.Choice, texts []*string) error {
	err := r.session.Decide(r.at, choice, texts)
	if c := r.session.Counts(); err == nil {
		if r.at++; r.at == c.Queue {
			r.at = min(c.Next, c.Queue-1)
		}
	}
	return err
}

// shownBytes is how much of a long text is shown at first.
const shownBytes = 2000

func (r *reviewer) show(row review.Row) {
	var b strings.Builder
	fmt.Fprintf(&b, "\n── %d of %d · %s:%d", r.at+1, r.session.Counts().Queue, visible(row.File), row.Line)
	if row.Choice != review.Open {
		fmt.Fprintf(&b, " · %s", map[review.Choice]string{review.Keep: "kept", review.Drop: "dropped", review.Edit: "edited"}[row.Choice])
	}
	b.WriteByte('\n')
	for _, why := range row.Says {
		fmt.Fprintf(&b, "   %s\n", strings.ReplaceAll(visible(why), "\n", "\n     "))
	}
	for i, f := range row.Fields {
		text, rest := f.Text, ""
		if len(text) > shownBytes && !r.whole {
			text = strings.ToValidUTF8(text[:shownBytes], "")
			rest = fmt.Sprintf(" … (a shows %d bytes more)", len(f.Text)-len(text))
		}
		open, shut := "", ""
		if r.colours() {
			open, shut = "\x1b[1m", "\x1b[0m"
		}
		fmt.Fprintf(&b, "%s%d %s%s  %s%s\n", open, i+1, visible(f.Name), shut, strings.ReplaceAll(visible(text), "\n", "\n    "), rest)
	}
	fmt.Fprint(r.std.err, b.String())
}

// colours reports whether the dialogue goes to a terminal that shows them.
func (r *reviewer) colours() bool {
	return streams{out: r.std.err, plain: r.std.plain}.colours()
}

// key is what the person presses, or the first letter of a line.
func (r *reviewer) key(ctx context.Context) (string, error) {
	if r.screen == nil {
		line, err := r.line(ctx)
		return strings.ToLower(strings.TrimSpace(line)), err
	}
	fd := int(r.screen.Fd())
	was, err := term.MakeRaw(fd)
	if err != nil {
		return "", fmt.Errorf("the terminal: %w", err)
	}
	defer func() { _ = term.Restore(fd, was) }() // it was possible a moment ago
	return awaited(ctx, func() (string, error) {
		var keys [16]byte
		n, err := r.screen.Read(keys[:])
		return strings.ToLower(string(keys[:n])), err
	})
}

// line is a line of the person.
func (r *reviewer) line(ctx context.Context) (string, error) {
	return awaited(ctx, func() (string, error) {
		line, err := r.lines.ReadString('\n')
		if line != "" {
			err = nil
		}
		return strings.TrimRight(line, "\r\n"), err
	})
}

// awaited is what read returns, or the end of ctx. A read that nobody waits for ends with the process.
func awaited(ctx context.Context, read func() (string, error)) (string, error) {
	said := make(chan turn, 1)
	go func() {
		text, err := read()
		said <- turn{text, err}
	}()
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case s := <-said:
		return s.text, s.err
	}
}

// edit changes one text of a row.
func (r *reviewer) edit(ctx context.Context, row review.Row) error {
	texts, chosen := 0, row.Answer
	for i, f := range row.Fields {
		if f.Fixed {
			continue
		}
		if texts++; row.Answer < 0 {
			chosen = i
		}
	}
	if texts == 0 {
		return errors.New("the row has no text")
	}
	if texts > 1 {
		fmt.Fprintf(r.std.err, "which text? a number; nothing for %d, %s: ", chosen+1, visible(row.Fields[chosen].Name))
		said, err := r.line(ctx)
		if err != nil {
			return err
		}
		if said = strings.TrimSpace(said); said != "" {
			n, err := strconv.Atoi(said)
			if err != nil || n < 1 || n > len(row.Fields) || row.Fields[n-1].Fixed {
				return fmt.Errorf("%q is no text of this row", said)
			}
			chosen = n - 1
		}
	}
	text, err := r.rewrite(ctx, row.Fields[chosen].Text)
	if err != nil {
		return err
	}
	edited := make([]*string, len(row.Fields))
	edited[chosen] = &text
	return r.decide(review.Edit, edited)
}

// rewrite has a text changed in the person's editor, or typed anew where there is none.
func (r *reviewer) rewrite(ctx context.Context, text string) (string, error) {
	editor := os.Getenv("VISUAL")
	if editor == "" {
		editor = os.Getenv("EDITOR")
	}
	if r.screen == nil || editor == "" {
		fmt.Fprintln(r.std.err, "the new text; a line with a single . ends it")
		var lines []string
		for {
			line, err := r.line(ctx)
			if err != nil {
				return "", err
			}
			if line == "." {
				return strings.Join(lines, "\n"), nil
			}
			lines = append(lines, line)
		}
	}
	f, err := os.CreateTemp("", "skein-*.txt")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.Remove(f.Name()) }() // in the folder for such files
	_, err = f.WriteString(text + "\n")
	if err = errors.Join(err, f.Close()); err != nil {
		return "", err
	}
	c := exec.CommandContext(ctx, "sh", "-c", editor+` "$1"`, "sh", f.Name()) // as git and others read this variable
	c.Stdin, c.Stdout, c.Stderr = r.screen, os.Stderr, os.Stderr
	if err := c.Run(); err != nil {
		return "", fmt.Errorf("%s: %w; the text stays as it was", editor, err)
	}
	now, err := os.ReadFile(f.Name())
	return strings.TrimSuffix(string(now), "\n"), err // editors end the last line
}
