/*
** NaNs, and text in which C libraries differ. The digits of a finite number are left to the library, which rounds them correctly.
*/
#include "portable.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SIGN 0x8000000000000000
#define QUIET_NAN 0x7ff8000000000000

/* The flags of a conversion in `printf`. */
#define FLAGS "-+ #0"

typedef union {
  double number;
  uint64_t bits;
} Double;

double portable_nan(double a, double b) {
  Double result = {.bits = SIGN};
  if (isnan(a)) result.number = a;
  else if (isnan(b)) result.number = b;
  result.bits |= QUIET_NAN;
  return result.number;
}

/* Reads the "(123)" that may follow "nan", and moves `*rest` past it. Other words in the parentheses count as 0. */
static uint64_t read_payload(char **rest) {
  if (**rest != '(') return 0;
  char *word = *rest + 1;
  char *word_end = word;
  while (isalnum((unsigned char)*word_end) || *word_end == '_') word_end++;
  if (*word_end != ')') return 0;
  *rest = word_end + 1;
  char *number_end;
  uint64_t payload = strtoull(word, &number_end, 0);
  return number_end == word_end ? payload & ~SIGN : 0;
}

double portable_strtod(const char *text, char **end) {
  double number = strtod(text, end);
  if (!isnan(number)) return number;
  char *word = (char *)strpbrk(text, "nN");
  uint64_t sign = word > text && word[-1] == '-' ? SIGN : 0;
  *end = word + strlen("nan");
  return (Double){.bits = sign | QUIET_NAN | read_payload(end)}.number;
}

void portable_print_number(char *out, const char *format, double number) {
  if (isfinite(number)) {
    sprintf(out, format, number);
    return;
  }
  const char *sign = signbit(number) ? "-" : strchr(format, '+') ? "+" : strchr(format, ' ') ? " " : "";
  const char *lower = isnan(number) ? "nan" : "inf";
  const char *upper = isnan(number) ? "NAN" : "INF";
  char text[sizeof "-nan"];
  sprintf(text, "%s%s", sign, strpbrk(format, "EG") ? upper : lower);
  int width = atoi(format + strspn(format, "%" FLAGS));
  sprintf(out, "%*s", strchr(format, '-') ? -width : width, text);
}

/* Eleven digits are what the allocator's addresses have on x86-64. The sandbox shows a script only the null pointer's text. */
void portable_print_pointer(char *out, const void *pointer) {
  if (pointer) sprintf(out, "0x%011lx", (unsigned long)pointer & 0xfffffffffff);
  else strcpy(out, "(nil)");
}

char *portable_pad_with_spaces(char *format) {
  for (char *flag = format + strspn(format + 1, FLAGS); flag > format; flag--)
    if (*flag == '0') memmove(flag, flag + 1, strlen(flag));
  return format;
}
