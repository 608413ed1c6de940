package check

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// fault is something that is wrong with a row by itself.
type fault uint32

const (
	faultEmpty fault = 1 << iota
	faultEncoding
	faultRefusal
	faultPhrase
	faultFence
	faultRepeats
	faultKey
	faultCard
	faultAccount
	faultMail
	faultAddress
	faultOtherLanguage
	faultPhone
	faultQuestionEncoding

	faultSecret   = faultKey | faultCard | faultAccount
	faultPersonal = faultMail | faultAddress | faultPhone
)

// faultsOf are the faults of a row's texts.
func faultsOf(r *Row) (f fault) {
	answer := strings.TrimSpace(r.Answer)
	if answer == "" {
		f |= faultEmpty
	}
	if garbled(r.Answer) || slices.ContainsFunc(r.Earlier, garbled) {
		f |= faultEncoding
	} else if garbled(r.Question) { // no loss is computed on it, and the model will be asked in such words
		f |= faultQuestionEncoding
	}
	if !r.Free {
		begin := strings.ToLower(answer[:min(len(answer), 160)])
		if begins(begin, refusals) || strings.Contains(begin, "as an ai ") || strings.Contains(begin, "as a language model") {
			f |= faultRefusal
		} else if begins(begin, phrases) {
			f |= faultPhrase
		}
	}
	if strings.Count(r.Answer, "```")%2 == 1 {
		f |= faultFence
	}
	if repeats(answer) {
		f |= faultRepeats
	}
	if r.Untrained {
		f &= faultQuestionEncoding
	}
	return f | personal(r.Question) | personal(r.Answer) | personal(r.Rejected)
}

var (
	refusals = []string{"i'm sorry, but", "i’m sorry, but", "i am sorry, but", "sorry, but i can", "i cannot ", "i can't ", "i can’t ", "i'm unable to", "i am unable to",
		"i'm not able to", "i am not able to", "es tut mir leid, aber ich kann", "lo siento, pero no puedo", "je suis désolé, mais je ne peux"}
	phrases = []string{"certainly!", "sure!", "sure, here", "of course!", "absolutely!", "great question", "here is the ", "here's the "}
)

func begins(s string, with []string) bool {
	for _, p := range with {
		if strings.HasPrefix(s, p) {
			return true
		}
	}
	return false
}

// entities are characters as HTML writes them. In a text about code they are meant.
var entities = []string{"&amp;", "&quot;", "&#39;", "&nbsp;", "&lt;", "&gt;"}

// misread are characters of UTF-8 that were read as Latin-1 or Windows-1252.
var misread = []string{"Ã©", "Ã¨", "Ã¤", "Ã¶", "Ã¼", "ÃŸ", "Ã±", "Ã¡", "Ã³", "Ã\u00ad", "Ã§", "Ã\u00a0", "â€™", "â€œ", "â€", "â€“", "Â\u00a0", "ï»¿"}

// garbled tells whether a text was damaged on its way here.
func garbled(s string) bool {
	high := false
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c < ' ' && c != '\n' && c != '\t' && c != '\r' || c == 0x7f {
			return true
		}
		high = high || c >= utf8.RuneSelf || c == '&'
	}
	if !high {
		return false
	}
	if strings.Contains(s, "\uFFFD") {
		return true
	}
	has := func(m string) bool { return strings.Contains(s, m) }
	return slices.ContainsFunc(misread, has) || !strings.ContainsAny(s, "<`") && !has("HTML") && slices.ContainsFunc(entities, has)
}

// repeats tells whether a third of a long answer's lines, or most of a text without lines, was said before in it.
func repeats(s string) bool {
	const long = 8
	lines := strings.Split(s, "\n")
	if len(lines) < long {
		words := strings.Fields(s)
		if len(words) < 5*long {
			return false
		}
		seen, again := map[string]bool{}, 0
		for i := 0; i+4 <= len(words); i++ {
			run := strings.Join(words[i:i+4], " ")
			if seen[run] {
				again++
			}
			seen[run] = true
		}
		return 2*again > len(words)
	}
	seen, again, all := map[string]bool{}, 0, 0
	for _, l := range lines {
		if l = strings.TrimSpace(l); len(l) < 4 { // brackets and empty lines
			continue
		}
		all++
		if seen[l] {
			again++
		}
		seen[l] = true
	}
	return all >= long && 3*again > all
}

// form is how an answer is written.
type form uint8

const (
	formJSON form = 1 << iota
	formStop      // it ends like a sentence
	formCapital
	formMarkdown
)

func formOf(answer string) (f form) {
	s := strings.TrimSpace(answer)
	if s == "" {
		return 0
	}
	first, _ := utf8.DecodeRuneInString(s)
	last, _ := utf8.DecodeLastRuneInString(s)
	if first == '{' && last == '}' || first == '[' && last == ']' {
		f |= formJSON
	}
	if strings.ContainsRune(".!?。！？…\"”»)`:|*", last) {
		f |= formStop
	}
	if strings.ToUpper(string(first)) == string(first) {
		f |= formCapital
	}
	if strings.Contains(s, "**") || strings.HasPrefix(s, "#") || strings.Contains(s, "\n- ") || strings.Contains(s, "\n#") || strings.Contains(s, "\n* ") {
		f |= formMarkdown
	}
	return f
}
