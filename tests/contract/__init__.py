"""Tests of the behaviour that all backends share."""
