/*
** Defines what Lua leaves to the CPU, the compiler or the C library. `build.rs` includes this at the end of luaconf.h.
**
** Each result is that of GCC and glibc on x86-64, where the released versions ran, so it holds for log entries of every version.
** The exception is `portable_pow`.
*/
#ifndef portable_h
#define portable_h

#include <float.h>
#include <math.h>
#include <stdint.h>

_Static_assert(sizeof(long) == 8 && sizeof(void *) == 8, "a script's memory is counted in 64-bit words");
_Static_assert(FLT_EVAL_METHOD == 0 || FLT_EVAL_METHOD == 16, "each operation must round to a double");

struct lua_State;

/* The NaN that an operation on `a` and `b` gives: the first that is a NaN, made quiet, and otherwise a negative one. */
__attribute__((cold, const)) double portable_nan(double a, double b);

/* `^`. Before `Feature::PortablePowers`, the C library decides the last bit. */
double portable_pow(struct lua_State *L, double x, double y);

/* `strtod`, with the sign and payload of "nan". */
double portable_strtod(const char *text, char **end);

/* `sprintf` for a format that is one conversion of a double. */
void portable_print_number(char *out, const char *format, double number);

/* `%p`, in a fixed length, since the text counts towards a script's memory. */
void portable_print_pointer(char *out, const void *pointer);

/* Removes the flag 0 from one conversion, and returns `format`. Some C libraries would pad a string with zeros. */
char *portable_pad_with_spaces(char *format);

static inline double portable_result(double result, double a, double b) {
  return result == result ? result : portable_nan(a, b);
}

/* C leaves the cast of a number that is out of range undefined. */

static inline int32_t portable_int32(double number) {
  return fabs(number) < 0x1p31 ? (int32_t)number : INT32_MIN;
}

static inline int64_t portable_int64(double number) {
  return fabs(number) < 0x1p63 ? (int64_t)number : INT64_MIN;
}

static inline uint64_t portable_uint64(double number) {
  if (number >= 0x1p64) return 0;
  return number >= 0x1p63 ? (uint64_t)number : (uint64_t)portable_int64(number);
}

#undef lua_number2int
#undef lua_number2integer
#undef lua_number2str
#undef lua_str2number
#define lua_number2int(i, d) ((i) = portable_int32(d))
#define lua_number2integer(i, d) ((i) = portable_int64(d))
#define lua_number2str(s, n) portable_print_number(s, LUA_NUMBER_FMT, n)
#define lua_str2number portable_strtod

#undef luai_numadd
#undef luai_numsub
#undef luai_nummul
#undef luai_numdiv
#undef luai_nummod
#undef luai_numpow
#define luai_numadd(a, b) portable_result((a) + (b), a, b)
#define luai_numsub(a, b) portable_result((a) - (b), a, b)
#define luai_nummul(a, b) portable_result((a) * (b), a, b)
#define luai_numdiv(a, b) portable_result((a) / (b), a, b)
#define luai_nummod(a, b) portable_result((a) - floor((a) / (b)) * (b), a, b)
#define luai_numpow(a, b) portable_pow(L, a, b)

/* Lua takes the C library's BUFSIZ. It decides how much garbage a long string leaves, and so where memory runs out. */
#undef LUAL_BUFFERSIZE
#define LUAL_BUFFERSIZE 8192

/* The functions of `math` that are exact, and so differ only in their NaNs. `math.rs` replaces the others. */
#ifdef lmathlib_c

static inline double portable_ceil(double x) { return isnan(x) ? x : ceil(x); }
static inline double portable_floor(double x) { return isnan(x) ? x : floor(x); }
static inline double portable_sqrt(double x) { return portable_result(sqrt(x), x, x); }
static inline double portable_fmod(double x, double y) { return portable_result(fmod(x, y), x, y); }
static inline double portable_ldexp(double x, int exponent) { return portable_result(ldexp(x, exponent), x, x); }

static inline double portable_modf(double x, double *whole) {
  return isnan(x) ? (*whole = portable_nan(x, x)) : modf(x, whole);
}

static inline double portable_frexp(double x, int *exponent) {
  *exponent = 0;
  return isfinite(x) ? frexp(x, exponent) : portable_result(x, x, x);
}

#define ceil portable_ceil
#define floor portable_floor
#define sqrt portable_sqrt
#define modf portable_modf
#define frexp portable_frexp

/* The order in which the arguments are read decides which of two bad ones an error names. */
#define fmod(x, y) ({ double second = (y); portable_fmod(x, second); })
#define ldexp(x, y) ({ int second = (y); portable_ldexp(x, second); })
#define pow(x, y) ({ double second = (y); portable_pow(L, x, second); })

#endif
#endif
