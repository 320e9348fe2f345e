"""Trigonometry in degrees, with exact results at well-known angles: `sind(30)` is 0.5 and `tand(45)` is 1.

Angles are reduced to the first quadrant. Each function is then scaled by its own value at a known angle, so that the C
library's rounding errors cancel out.

Source: PostgreSQL 15, `float.c`: `sind_q1`, `cosd_q1`, `asind_q1`, `acosd_q1`.
"""

from __future__ import annotations

import math

from query.errors import SqlError
from query.functions.floats import double
from query.functions.library import Library
from query.functions.mathematics import RADIANS_PER_DEGREE

LIBRARY = Library()

SINE_30 = math.sin(30 * RADIANS_PER_DEGREE)
REST_OF_COSINE_60 = 1 - math.cos(60 * RADIANS_PER_DEGREE)
ARC_SINE_HALF = math.asin(0.5)
ARC_COSINE_HALF = math.acos(0.5)
ARC_TANGENT_1 = math.atan(1.0)


def _small_sine(angle: float) -> float:
    return math.sin(angle * RADIANS_PER_DEGREE) / SINE_30 / 2


def _small_cosine(angle: float) -> float:
    return 1 - (1 - math.cos(angle * RADIANS_PER_DEGREE)) / REST_OF_COSINE_60 / 2


def _sine(angle: float) -> float:
    """Of an angle in the first quarter."""
    return _small_sine(angle) if angle <= 30 else _small_cosine(90 - angle)


def _cosine(angle: float) -> float:
    return _small_cosine(angle) if angle <= 60 else _small_sine(90 - angle)


TANGENT_45 = _sine(45) / _cosine(45)
COTANGENT_45 = _cosine(45) / _sine(45)


def _quarter(angle: float) -> tuple[float, int, int]:
    """The angle's like in the first quarter, and the signs of its sine and its cosine."""
    if math.isinf(angle):
        raise SqlError("22003", "input is out of range")
    angle = math.fmod(angle, 360.0)
    of_sine = of_cosine = 1
    if angle < 0:
        angle, of_sine = -angle, -of_sine
    if angle > 180:
        angle, of_sine = 360 - angle, -of_sine
    if angle > 90:
        angle, of_cosine = 180 - angle, -of_cosine
    return angle, of_sine, of_cosine


def sind(angle: float) -> float:
    quarter, sign, _ = _quarter(angle)
    return sign * _sine(quarter)


def cosd(angle: float) -> float:
    quarter, _, sign = _quarter(angle)
    return sign * _cosine(quarter)


def _share(above: float, below: float, at_45: float, sign: int) -> float:
    # Where both are 0 there is no -0.
    return sign * (above / below / at_45 if below else math.copysign(math.inf, below)) or 0.0


def tand(angle: float) -> float:
    quarter, of_sine, of_cosine = _quarter(angle)
    return _share(_sine(quarter), _cosine(quarter), TANGENT_45, of_sine * of_cosine)


def cotd(angle: float) -> float:
    quarter, of_sine, of_cosine = _quarter(angle)
    return _share(_cosine(quarter), _sine(quarter), COTANGENT_45, of_sine * of_cosine)


def _arc_sine(number: float) -> float:
    """Of a number from 0 to 1."""
    if number <= 0.5:
        return math.asin(number) / ARC_SINE_HALF * 30
    return 90 - math.acos(number) / ARC_COSINE_HALF * 60


def _arc_cosine(number: float) -> float:
    if number <= 0.5:
        return 90 - math.asin(number) / ARC_SINE_HALF * 30
    return math.acos(number) / ARC_COSINE_HALF * 60


def _check(number: float) -> None:
    if number < -1 or number > 1:
        raise SqlError("22003", "input is out of range")


def asind(number: float) -> float:
    _check(number)
    return math.copysign(_arc_sine(abs(number)), number)


def acosd(number: float) -> float:
    _check(number)
    return _arc_cosine(number) if number >= 0 else 90 + _arc_sine(-number)


def atand(number: float) -> float:
    return math.atan(number) / ARC_TANGENT_1 * 45


def atan2d(above: float, below: float) -> float:
    return math.atan2(above, below) / ARC_TANGENT_1 * 45


for _function in (sind, cosd, tand, cotd, asind, acosd, atand, atan2d):
    LIBRARY.add(f"d{_function.__name__}", double(_function))
