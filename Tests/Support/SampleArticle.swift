/// A news article of twelve sentences, for tests that summarize a text.
package let sampleArticle = """
    The city council voted on Tuesday to build a new bridge across the river. The old bridge, opened in 1931, has \
    carried far more traffic than its engineers planned. Dr. Jane A. Smith of the university said that the bridge \
    could fail within ten years. Local shops fear that the building work will drive customers away. The mayor \
    answered that a ferry will run every ten minutes. It rained on the day of the vote. Several members wore hats. \
    The new bridge will cost 120.5 million euros and open in 2031. Half of the money comes from the state. The \
    council will choose a builder for the bridge next year. A park is planned below the bridge. Children may play there.
    """
