"""Helpers and load generators that the scenarios use."""
