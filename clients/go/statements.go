package althing

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

var (
	dollarQuote = regexp.MustCompile(`^\$(?:[\pL_][\pL\w]*)?\$`)
	// MySQL runs what stands between this mark and the next */, so only the two marks are comments.
	executableComment = regexp.MustCompile(`^/\*M?!\d*`)
)

// splitStatements splits SQL text as the database does with its default settings. Each comment becomes a space.
func splitStatements(text string, isPostgres bool) (statements []string) {
	nextToken := mysqlToken
	if isPostgres {
		nextToken = postgresToken
	}
	var current strings.Builder
	endStatement := func() {
		if statement := strings.TrimSpace(current.String()); statement != "" {
			statements = append(statements, statement)
		}
		current.Reset()
	}
	for text != "" {
		length, isComment := nextToken(text)
		switch {
		case isComment:
			current.WriteByte(' ')
		case text[0] == ';':
			endStatement()
		default:
			current.WriteString(text[:length])
		}
		text = text[length:]
	}
	endStatement()
	return statements
}

// postgresToken measures the comment, quoted text, word or other byte that starts text.
func postgresToken(text string) (length int, isComment bool) {
	switch {
	case strings.HasPrefix(text, "--"):
		return endOfLine(text, "\n\r"), true
	case strings.HasPrefix(text, "/*"):
		return endOfNestedComment(text), true
	case strings.HasPrefix(text, "E'"), strings.HasPrefix(text, "e'"):
		return 1 + endOfQuote(text[1:], true), false
	case text[0] == '\'', text[0] == '"':
		return endOfQuote(text, false), false
	case text[0] == '$':
		if tag := dollarQuote.FindString(text); tag != "" {
			return endOfMark(text, len(tag), tag), false
		}
	case isWordByte(text[0]):
		// An E or a $ inside a word starts no string.
		for length < len(text) && isWordByte(text[length]) {
			length++
		}
		return length, false
	}
	return 1, false
}

// mysqlToken measures the comment, quoted text or other byte that starts text.
func mysqlToken(text string) (length int, isComment bool) {
	switch {
	case text[0] == '#', strings.HasPrefix(text, "--") && (len(text) == 2 || text[2] <= ' '):
		return endOfLine(text, "\n"), true
	case strings.HasPrefix(text, "/*"):
		if mark := executableComment.FindString(text); mark != "" {
			return len(mark), true
		}
		return endOfMark(text, 2, "*/"), true
	case strings.HasPrefix(text, "*/") && !strings.HasPrefix(text, "*/*"):
		return 2, true
	case text[0] == '\'', text[0] == '"', text[0] == '`':
		return endOfQuote(text, text[0] != '`'), false
	}
	return 1, false
}

func endOfLine(text, lineBreaks string) int {
	if end := strings.IndexAny(text, lineBreaks); end >= 0 {
		return end
	}
	return len(text)
}

func endOfMark(text string, from int, mark string) int {
	if start := strings.Index(text[from:], mark); start >= 0 {
		return from + start + len(mark)
	}
	return len(text)
}

func endOfQuote(text string, hasBackslashEscapes bool) int {
	quote := text[0]
	for index := 1; index < len(text); index++ {
		isDoubled := text[index] == quote && index+1 < len(text) && text[index+1] == quote
		if isDoubled || (hasBackslashEscapes && text[index] == '\\') {
			index++
		} else if text[index] == quote {
			return index + 1
		}
	}
	return len(text)
}

func endOfNestedComment(text string) int {
	depth := 0
	for index := 0; index+1 < len(text); index++ {
		switch text[index : index+2] {
		case "/*":
			depth++
			index++
		case "*/":
			depth--
			index++
		}
		if depth == 0 {
			return index + 1
		}
	}
	return len(text)
}

func isWordByte(b byte) bool {
	return b == '_' || b == '$' || b >= utf8.RuneSelf || unicode.IsLetter(rune(b)) || unicode.IsDigit(rune(b))
}
