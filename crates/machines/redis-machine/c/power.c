/*
** x^y from operations that IEEE 754 defines to the last bit.
**
** It works on pairs of doubles and rounds at the end, so a power that a double can hold is exact, and nearly every other is the nearest
** double. glibc aims at the nearest too, so this is closer to Redis than the `pow` of the crate libm.
**
** Log entries depend on every bit of the result: any change here needs a new `Feature`.
*/
#include "lstate.h"

/* The number hi + lo, where hi is that sum rounded to a double ("double-double" arithmetic). */
typedef struct {
  double hi, lo;
} Wide;

static const Wide LN_2 = {0x1.62e42fefa39efp-1, 0x1.abc9e3b39803fp-56};

/* Whole exponents up to this are multiplied out. That is faster, and rounds a power that lies halfway, such as 10^23, like its literal. */
#define MULTIPLIED_MAX 512

/* e^t overflows above this, and is 0 below its negative. */
#define LOGARITHM_MAX 750

static inline Wide wide(double x) { return (Wide){x, 0}; }

/* The exact sum, if `large` has at least the exponent of `small`. */
static inline Wide normalised(double large, double small) {
  double hi = large + small;
  return (Wide){hi, small - (hi - large)};
}

static inline Wide add(Wide a, Wide b) {
  double hi = a.hi + b.hi;
  double from_b = hi - a.hi;
  double error = (a.hi - (hi - from_b)) + (b.hi - from_b);
  return normalised(hi, error + (a.lo + b.lo));
}

/* The upper 26 bits. The product of two such halves is exact. */
static inline double upper_half(double x) {
  double spread = x * (0x1p27 + 1);
  return spread - (spread - x);
}

static inline Wide multiply(Wide a, Wide b) {
  double a_upper = upper_half(a.hi), a_lower = a.hi - a_upper;
  double b_upper = upper_half(b.hi), b_lower = b.hi - b_upper;
  double hi = a.hi * b.hi;
  double error = a_upper * b_upper - hi + a_upper * b_lower + a_lower * b_upper + a_lower * b_lower;
  return normalised(hi, error + (a.hi * b.lo + a.lo * b.hi));
}

static inline Wide divide(Wide a, Wide b) {
  double quotient = a.hi / b.hi;
  Wide rest = add(a, multiply(b, wide(-quotient)));
  return normalised(quotient, rest.hi / b.hi);
}

/* ln m = 2s (1 + s^2/3 + s^4/5 + ...) with s = (m - 1) / (m + 1), for m between sqrt(1/2) and sqrt(2). */
static Wide logarithm(double m) {
  /* Only the first four terms need the precision of a pair. This factor makes their coefficients whole. */
  const double scale = 3 * 5 * 7;
  Wide s = divide(wide(m - 1), add(wide(m), wide(1)));
  Wide square = multiply(s, s);
  Wide sum = wide(0);
  for (int n = 29; n > 7; n -= 2) sum.hi = sum.hi * square.hi + scale / n;
  for (int n = 7; n > 0; n -= 2) sum = add(multiply(sum, square), wide(scale / n));
  return multiply(sum, divide(s, wide(scale / 2)));
}

/* e^r = (17! + 17!/1! r + 17!/2! r^2 + ... + r^17) / 17!, for |r| up to ln 2 / 2. A double holds each coefficient exactly. */
static Wide exponential(Wide r) {
  double coefficient = 1;
  Wide sum = wide(1);
  for (int n = 17; n > 0; n--) {
    coefficient *= n;
    sum = n > 5 ? wide(sum.hi * r.hi + coefficient) : add(multiply(sum, r), wide(coefficient));
  }
  return divide(sum, wide(coefficient));
}

static Wide whole_power(double m, int exponent) {
  Wide product = wide(1);
  Wide square = wide(m);
  for (int bits = exponent < 0 ? -exponent : exponent; bits > 0; bits >>= 1) {
    if (bits & 1) product = multiply(product, square);
    square = multiply(square, square);
  }
  return exponent < 0 ? divide(wide(1), product) : product;
}

/* For a finite x above 0, and a finite y. */
static double positive_power(double x, double y) {
  if (x == 1) return 1;
  int shift; /* x = m 2^shift */
  double m = frexp(x, &shift);
  if (m * m < 0.5) {
    m *= 2;
    shift--;
  }
  if (fabs(y) <= MULTIPLIED_MAX && y == (int)y) return ldexp(m == 1 ? 1 : whole_power(m, (int)y).hi, shift * (int)y);
  Wide ln_x = add(multiply(LN_2, wide(shift)), logarithm(m));
  double estimate = ln_x.hi * y;
  if (fabs(estimate) > LOGARITHM_MAX) return estimate > 0 ? HUGE_VAL : 0;
  double doublings = floor(estimate / LN_2.hi + 0.5);
  Wide rest = add(multiply(ln_x, wide(y)), multiply(LN_2, wide(-doublings)));
  return ldexp(exponential(rest).hi, (int)doublings);
}

static int is_odd(double y) { return y == floor(y) && y / 2 != floor(y / 2); }

static int is_signalling(double x) {
  union { double number; uint64_t bits; } both = {x};
  return isnan(x) && !(both.bits >> 51 & 1);
}

/* For an x or a y that is a NaN. */
static double nan_power(double x, double y) {
  if ((x == 1 || y == 0) && !is_signalling(x) && !is_signalling(y)) return 1;
  return portable_nan(is_odd(y) ? fabs(x) : x, y);
}

double portable_pow(lua_State *L, double x, double y) {
  if (isnan(x) || isnan(y)) return nan_power(x, y);
  /* The C standard lists these results. */
  if (x == 0 || isinf(x) || isinf(y)) return pow(x, y);
  if (x < 0 && y != floor(y)) return portable_nan(x, y);
  /* `Vm::new` changes the pause for `Feature::PortablePowers`. */
  if (G(L)->gcpause == LUAI_GCPAUSE) return pow(x, y);
  double magnitude = positive_power(fabs(x), y);
  return x < 0 && is_odd(y) ? -magnitude : magnitude;
}
